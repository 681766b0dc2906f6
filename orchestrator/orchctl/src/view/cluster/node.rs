//! `node ls`.

use orch_api_types::orch::{NodeVersion, Versions};

use crate::view::{capitalize, natural_order};
use crate::{
    format::{Column, Listing, Row},
    model::{Node, TlsInfo},
};

/// The columns of `node ls`.
pub const NODES: Listing = Listing {
    columns: &[
        Column {
            field: "ID",
            header: "ID",
        },
        Column {
            field: "Self",
            header: "",
        },
        Column {
            field: "Hostname",
            header: "HOSTNAME",
        },
        Column {
            field: "Status",
            header: "STATUS",
        },
        Column {
            field: "Availability",
            header: "AVAILABILITY",
        },
        Column {
            field: "ManagerStatus",
            header: "MANAGER STATUS",
        },
        Column {
            field: "EngineVersion",
            header: "ENGINE VERSION",
        },
        Column {
            field: "TLSStatus",
            header: "TLS STATUS",
        },
        Column {
            field: "OrchdVersion",
            header: "ORCHD",
        },
        Column {
            field: "Level",
            header: "LEVEL",
        },
        Column {
            field: "Problem",
            header: "",
        },
    ],
    table: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Hostname}}\t\
            {{.Status}}{{if .Problem}} ({{.Problem}}){{end}}\t{{.Availability}}\t\
            {{.ManagerStatus}}\t{{.EngineVersion}}\t{{.OrchdVersion}}\t{{.Level}}",
    quiet: "{{.ID}}",
    raw: "node_id: {{.ID}}\nhostname: {{.Hostname}}\nstatus: {{.Status}}\n\
          availability: {{.Availability}}\nmanager_status: {{.ManagerStatus}}\n",
};

/// One row per node by hostname. `own_id` is the node that answers, and `wanted` the swarm's
/// authority, which a node may lack during a rotation.
pub fn node_rows(
    mut nodes: Vec<Node>,
    own_id: &str,
    wanted: &TlsInfo,
    versions: &Versions,
) -> Vec<Row> {
    nodes.sort_by(|a, b| natural_order(&a.description.hostname, &b.description.hostname));
    let rows = nodes.iter().map(|node| {
        let version = versions.nodes.iter().find(|known| known.id == node.id);
        row(node, own_id, wanted, version)
    });
    rows.collect()
}

fn row(node: &Node, own_id: &str, wanted: &TlsInfo, orchd: Option<&NodeVersion>) -> Row {
    let level = |known: &NodeVersion| match known.behind {
        true => format!("{} (behind)", known.level),
        false => known.level.to_string(),
    };
    let manager_status = match &node.manager_status {
        Some(status) if status.leader => "Leader".to_owned(),
        Some(status) => capitalize(&status.reachability),
        None => String::new(),
    };
    let (unknown, own) = (TlsInfo::default(), &node.description.tls_info);
    let tls_status = if *own == unknown || *wanted == unknown {
        "Unknown"
    } else if own == wanted {
        "Ready"
    } else {
        "Needs Rotation"
    };
    vec![
        node.id.clone(),
        (node.id == own_id).to_string(),
        node.description.hostname.clone(),
        capitalize(&node.status.state),
        capitalize(&node.spec.availability),
        manager_status,
        node.description.engine.engine_version.clone(),
        tls_status.to_owned(),
        orchd.map(|known| known.version.clone()).unwrap_or_default(),
        orchd.map(level).unwrap_or_default(),
        orchd.map(|known| known.problem.clone()).unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::decode;

    #[test]
    fn node_list_marks_the_leader_and_the_own_node() {
        let nodes: Vec<Node> = decode(
            r#"[
                {"ID": "bbbbbbbbbbbbbbbbbbbbbbbbb", "Spec": {"Availability": "drain", "Labels": null},
                 "Description": {"Hostname": "n10", "Engine": {"EngineVersion": "20.10.24"}},
                 "Status": {"State": "down"}},
                {"ID": "aaaaaaaaaaaaaaaaaaaaaaaaa", "Spec": {"Availability": "active"},
                 "Description": {"Hostname": "n1", "Engine": {"EngineVersion": "20.10.24"}},
                 "Status": {"State": "ready"}, "ManagerStatus": {"Leader": true}}
            ]"#,
        )
        .unwrap();
        let versions: Versions = decode(
            r#"{"Level": 1, "Nodes": [
                {"ID": "aaaaaaaaaaaaaaaaaaaaaaaaa", "Version": "0.2.0", "Level": 2},
                {"ID": "bbbbbbbbbbbbbbbbbbbbbbbbb", "Version": "0.1.0", "Level": 1, "Behind": true,
                 "Problem": "disk full"}
            ]}"#,
        )
        .unwrap();
        let own = "aaaaaaaaaaaaaaaaaaaaaaaaa";
        let rows = node_rows(nodes, own, &TlsInfo::default(), &versions);
        assert_eq!(
            NODES.render(&rows, None, false).unwrap(),
            "ID                            HOSTNAME   STATUS             AVAILABILITY   \
             MANAGER STATUS   ENGINE VERSION   ORCHD     LEVEL\n\
             aaaaaaaaaaaaaaaaaaaaaaaaa *   n1         Ready              Active         \
             Leader           20.10.24         0.2.0     2\n\
             bbbbbbbbbbbbbbbbbbbbbbbbb     n10        Down (disk full)   Drain          \
             \x20                20.10.24         0.1.0     1 (behind)\n"
        );
    }
}
