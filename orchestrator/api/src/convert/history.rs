//! Fields that older versions of the Engine API did not have. As in Docker, they are ignored in
//! requests of clients with such a version, where they had no meaning.

use serde_json::{Map, Value};

use super::ConvertError;
use crate::wire::version::ClientVersion;

/// Fields of a service's spec, each with the minor version that introduced it.
const SERVICE: [(u16, &str); 12] = [
    (40, "TaskTemplate.ContainerSpec.Sysctls"),
    (40, "TaskTemplate.Placement.MaxReplicas"),
    (41, "TaskTemplate.ContainerSpec.CapabilityAdd"),
    (41, "TaskTemplate.ContainerSpec.CapabilityDrop"),
    (41, "TaskTemplate.ContainerSpec.Ulimits"),
    (41, "TaskTemplate.Resources.Limits.Pids"),
    (44, "TaskTemplate.ContainerSpec.Healthcheck.StartInterval"),
    (44, "TaskTemplate.ContainerSpec.Privileges.AppArmor"),
    (44, "TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges"),
    (44, "TaskTemplate.ContainerSpec.Privileges.Seccomp"),
    (52, "TaskTemplate.Resources.MemorySwappiness"),
    (52, "TaskTemplate.Resources.SwapBytes"),
];
/// The same for the body of `swarm init`.
const INIT: [(u16, &str); 3] = [
    (39, "DefaultAddrPool"),
    (39, "SubnetSize"),
    (40, "DataPathPort"),
];
/// The minor version that introduced jobs.
const JOBS: u16 = 41;

/// Removes fields from a service's spec that the client's API version does not have.
pub fn adjust_service(client: ClientVersion, spec: &mut Value) -> Result<(), ConvertError> {
    let job = ["Mode.ReplicatedJob", "Mode.GlobalJob"];
    // Docker would create a service that runs the task for ever.
    if client.is_before(JOBS) && job.iter().any(|mode| remove(spec, mode).is_some()) {
        let words = format!("jobs need API version 1.{JOBS} or newer");
        return Err(ConvertError::invalid("Mode", words));
    }
    adjust(client, spec, &SERVICE);
    Ok(())
}

/// Removes fields from the body of `swarm init` that the client's API version does not have.
pub fn adjust_init(client: ClientVersion, body: &mut Value) {
    adjust(client, body, &INIT);
}

fn adjust(client: ClientVersion, value: &mut Value, places: &[(u16, &str)]) {
    for (since, place) in places {
        if client.is_before(*since) {
            remove(value, place);
        }
    }
}

/// Removes and returns the field at a place, unless it is missing or null. Names match in any case,
/// as in Docker's decoder.
fn remove(value: &mut Value, place: &str) -> Option<Value> {
    let mut fields = value.as_object_mut()?;
    let mut names = place.split('.').peekable();
    while let Some(name) = names.next() {
        let name = spelled(fields, name)?;
        if names.peek().is_none() {
            return fields.remove(&name).filter(|found| !found.is_null());
        }
        fields = fields.get_mut(&name)?.as_object_mut()?;
    }
    None
}

fn spelled(fields: &Map<String, Value>, name: &str) -> Option<String> {
    fields
        .keys()
        .find(|known| known.eq_ignore_ascii_case(name))
        .cloned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::wire::version::ApiVersion;

    fn adjusted(version: &str, mut spec: Value) -> Result<Value, String> {
        let client = ClientVersion(ApiVersion::parse(version));
        adjust_service(client, &mut spec).map_err(|error| error.to_string())?;
        Ok(spec)
    }

    #[test]
    fn spec_fields_newer_than_the_clients_api_version_are_ignored() {
        let spec = |sysctls: Value, ulimits: Value, privileges: Value| {
            let container =
                json!({"Sysctls": sysctls, "Ulimits": ulimits, "Privileges": privileges});
            json!({"Name": "web", "TaskTemplate": {"containerspec": container}})
        };
        let (sysctls, ulimits) = (json!({"a": "b"}), json!([{"Name": "nofile"}]));
        let privileges = json!({"NoNewPrivileges": true});
        let posted = spec(sysctls.clone(), ulimits.clone(), privileges.clone());
        assert_eq!(adjusted("1.44", posted.clone()), Ok(posted.clone()));
        assert_eq!(
            adjusted("", posted.clone()),
            Ok(posted.clone()),
            "the newest"
        );
        let container = |version| {
            let adjusted = adjusted(version, posted.clone()).unwrap();
            adjusted["TaskTemplate"]["containerspec"].clone()
        };
        let none = json!({});
        let v1_41 = json!({"Sysctls": sysctls, "Ulimits": ulimits, "Privileges": none});
        assert_eq!(container("1.41"), v1_41);
        assert_eq!(
            container("1.40"),
            json!({"Sysctls": sysctls, "Privileges": none})
        );
        assert_eq!(container("1.24"), json!({"Privileges": none}));
    }

    #[test]
    fn job_is_refused_for_clients_with_an_api_version_without_jobs() {
        let job = json!({"Mode": {"GlobalJob": {}}});
        assert!(adjusted("1.40", job.clone()).unwrap_err().contains("1.41"));
        assert_eq!(adjusted("1.41", job.clone()), Ok(job));
        assert!(adjusted("1.40", json!({"Mode": {"GlobalJob": null}})).is_ok());
    }
}
