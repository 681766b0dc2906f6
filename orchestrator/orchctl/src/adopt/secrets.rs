//! Secrets, whose content neither cluster shows.
//!
//! A secret of orchd has a label with the id of the Swarm's secret that has the same content. A new
//! content gets another id there, and loses the label here.

use serde_json::Value;

use super::manner::replaces;
use super::{Cluster, label, named, spec_of};
use crate::client::name;

/// A secret that services use and both clusters have, perhaps with different contents.
#[derive(Debug, Clone, Copy)]
pub struct Doubtful<'a> {
    /// That of orchd.
    pub orchd: &'a Value,
    /// That of the Swarm.
    pub swarm: &'a Value,
}

/// The secrets of a service that have to be compared before it moves.
pub fn doubtful<'a>(service: &Value, orchd: &'a Cluster, swarm: &'a Cluster) -> Vec<Doubtful<'a>> {
    let spec = spec_of(service).unwrap_or_default();
    let secrets = spec.task_template.container_spec.secrets.into_iter();
    let both = secrets.filter_map(|secret| {
        let orchd = named(&orchd.secrets, &secret.secret_name)?;
        let swarm = named(&swarm.secrets, &secret.secret_name)?;
        Some(Doubtful { orchd, swarm })
    });
    both.filter(|both| !replaces(both.orchd, both.swarm))
        .collect()
}

/// What to do about a secret whose contents differ.
pub fn advice(both: Doubtful<'_>) -> String {
    let name = name(both.swarm).unwrap_or_default();
    format!(
        "Remove the wrong one: orchd gets a copy of the Swarm's if it has none. To let services \
         start with the different one, run: `orchctl secret update --label-add {} {name}`",
        label(both.swarm)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::adopt::manner::REPLACES;

    #[test]
    fn secret_must_be_compared_before_a_move_unless_its_label_names_the_swarms_secret() {
        let secret = |id, labels| json!({"ID": id, "Spec": {"Name": "key", "Labels": labels}});
        let cluster = |secret| Cluster {
            secrets: vec![secret],
            ..Cluster::default()
        };
        let service = json!({"Spec": {"TaskTemplate": {"ContainerSpec": {"Secrets": [
            {"SecretID": "any", "SecretName": "key"}]}}}});
        let swarm = cluster(secret("s1", json!({})));
        let count = |labels| doubtful(&service, &cluster(secret("o1", labels)), &swarm).len();
        assert_eq!(count(json!({REPLACES: "s1"})), 0);
        assert_eq!(count(json!({})), 1);
        // The label names a secret that the Swarm no longer has. Its secret of that name may have
        // other data.
        assert_eq!(count(json!({REPLACES: "s0"})), 1);
        assert!(doubtful(&service, &Cluster::default(), &swarm).is_empty());
        assert!(doubtful(&json!({"Spec": {}}), &swarm, &swarm).is_empty());
    }
}
