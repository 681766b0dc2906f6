//! All fields of the objects that `inspect` shows, with an empty value of each field's type. The
//! daemon leaves out empty fields, but templates may use them. A star marks fields that are null
//! until they are set, and lists have one item.

use crate::container_options;

pub const NODE: &str = r#"{
    "ID": "", "Version": {"Index": 0}, "CreatedAt": "", "UpdatedAt": "",
    "Spec": {"Name": "", "Labels": {}, "Role": "", "Availability": ""},
    "Description": {
        "Hostname": "",
        "Platform": {"Architecture": "", "OS": ""},
        "Resources": {"NanoCPUs": 0, "MemoryBytes": 0, "GenericResources": []},
        "Engine": {"EngineVersion": "", "Labels": {}, "Plugins": [{"Type": "", "Name": ""}]},
        "TLSInfo": {"TrustRoot": "", "CertIssuerSubject": "", "CertIssuerPublicKey": ""},
        "CSIInfo": []
    },
    "Status": {"State": "", "Message": "", "Addr": ""},
    "*ManagerStatus": {"Leader": false, "Reachability": "", "Addr": ""}
}"#;

pub const VOLUME: &str = r#"{
    "Name": "", "Policy": "", "Services": [""], "Problem": "", "NextBackup": "", "BackupError": "",
    "BackupRepository": "", "RetentionError": "", "BackupWarning": "", "PassedOver": "",
    "*Verification": {
        "*Running": {"ID": "", "Kind": "", "Status": "", "Progress": ""},
        "*LastSuccess": {"Snapshot": "", "TakenAt": "", "VerifiedAt": "", "Bytes": 0},
        "LastID": "", "Error": "", "NextAt": ""
    },
    "Copies": [{
        "Node": "", "ID": "", "Current": false, "Size": 0, "Path": "",
        "UnusedSince": "", "DeleteAt": "", "AsOf": "", "Incomplete": false
    }],
    "*Operation": {
        "ID": "", "Kind": "", "Volumes": [""], "Status": "", "Progress": "",
        "DowntimeMilliseconds": 0
    },
    "QueuedOperations": [{"ID": "", "Kind": "", "Volumes": [""], "Status": ""}],
    "EarlierOperations": [{"ID": "", "Kind": "", "EndedAt": "", "Succeeded": false, "Message": ""}],
    "*LastOperation": {"ID": "", "Kind": "", "EndedAt": "", "Succeeded": false, "Message": ""},
    "*LastBackup": {"Snapshot": "", "Repository": "", "TakenAt": ""}
}"#;

pub const NETWORK: &str = r#"{
    "Name": "", "Id": "", "Created": "", "Scope": "", "Driver": "",
    "EnableIPv4": false, "EnableIPv6": false,
    "IPAM": {
        "Driver": "", "Options": {},
        "Config": [{"Subnet": "", "IPRange": "", "Gateway": "", "AuxiliaryAddresses": {}}]
    },
    "Internal": false, "Attachable": false, "Ingress": false,
    "ConfigFrom": {"Network": ""}, "ConfigOnly": false,
    "Containers": {}, "Options": {}, "Labels": {},
    "Peers": [{"Name": "", "IP": ""}], "Services": {}
}"#;

/// A secret or a config.
pub const FILE: &str = r#"{
    "ID": "", "Version": {"Index": 0}, "CreatedAt": "", "UpdatedAt": "",
    "Spec": {
        "Name": "", "Labels": {}, "Data": [],
        "*Driver": {"Name": "", "Options": {}}, "*Templating": {"Name": "", "Options": {}}
    }
}"#;

/// A context of docker.
pub const CONTEXT: &str = r#"{
    "Name": "", "Metadata": {"Description": ""},
    "Endpoints": {}, "TLSMaterial": {}, "Storage": {"MetadataPath": "", "TLSPath": ""}
}"#;

/// The fields of `info` about the swarm. The engine's own answer has all the others.
pub const INFO: &str = r#"{"Swarm": {
    "NodeID": "", "NodeAddr": "", "LocalNodeState": "", "ControlAvailable": false, "Error": "",
    "RemoteManagers": [{"NodeID": "", "Addr": ""}], "Nodes": 0, "Managers": 0, "*Cluster": {}
}}"#;

pub fn service() -> String {
    let parts = [
        ("SPEC", SPEC),
        ("CONTAINER", container_options::FIELDS),
        ("NETWORKS", NETWORKS),
        ("ROLLOUT", ROLLOUT),
        ("PORTS", PORTS),
        ("TARGET", TARGET),
    ];
    let put_in = |text: String, (word, part): &(&str, &str)| text.replace(word, part);
    parts.iter().fold(SERVICE.to_owned(), put_in)
}

/// Words in capitals stand for constants that are used more than once.
const SERVICE: &str = r#"{
    "ID": "", "Version": {"Index": 0}, "CreatedAt": "", "UpdatedAt": "",
    "Spec": SPEC, "*PreviousSpec": SPEC,
    "Endpoint": {
        "Spec": {"Mode": "", "Ports": PORTS}, "Ports": PORTS,
        "VirtualIPs": [{"NetworkID": "", "Addr": ""}]
    },
    "*UpdateStatus": {"State": "", "*StartedAt": "", "*CompletedAt": "", "Message": ""},
    "*ServiceStatus": {"RunningTasks": 0, "DesiredTasks": 0, "CompletedTasks": 0},
    "*JobStatus": {"JobIteration": {"Index": 0}, "LastExecution": ""}
}"#;

const SPEC: &str = r#"{
    "Name": "", "Labels": {},
    "TaskTemplate": {
        "*ContainerSpec": CONTAINER,
        "*PluginSpec": {"Name": "", "Remote": "", "Privileges": [], "Disabled": false, "Env": []},
        "*NetworkAttachmentSpec": {"ContainerID": ""},
        "*Resources": {
            "*Limits": {"NanoCPUs": 0, "MemoryBytes": 0, "Pids": 0},
            "*Reservations": {"NanoCPUs": 0, "MemoryBytes": 0, "GenericResources": [{
                "*NamedResourceSpec": {"Kind": "", "Value": ""},
                "*DiscreteResourceSpec": {"Kind": "", "Value": 0}
            }]},
            "*SwapBytes": 0, "*MemorySwappiness": 0
        },
        "*RestartPolicy": {"Condition": "", "*Delay": 0, "*MaxAttempts": 0, "*Window": 0},
        "*Placement": {
            "Constraints": [], "Preferences": [{"*Spread": {"SpreadDescriptor": ""}}],
            "MaxReplicas": 0, "Platforms": [{"Architecture": "", "OS": ""}]
        },
        "Networks": NETWORKS, "*LogDriver": {"Name": "", "Options": {}},
        "ForceUpdate": 0, "Runtime": ""
    },
    "Mode": {
        "*Replicated": {"*Replicas": 0}, "*Global": {},
        "*ReplicatedJob": {"*MaxConcurrent": 0, "*TotalCompletions": 0}, "*GlobalJob": {}
    },
    "*UpdateConfig": ROLLOUT, "*RollbackConfig": ROLLOUT,
    "Networks": NETWORKS, "*EndpointSpec": {"Mode": "", "Ports": PORTS}
}"#;

const TARGET: &str = r#"{"Name": "", "UID": "", "GID": "", "Mode": 0}"#;

const NETWORKS: &str = r#"[{"Target": "", "Aliases": [], "DriverOpts": {}}]"#;

const ROLLOUT: &str = r#"{
    "Parallelism": 0, "Delay": 0, "FailureAction": "", "Monitor": 0, "MaxFailureRatio": 0, "Order": ""
}"#;

const PORTS: &str = r#"[{
    "Name": "", "Protocol": "", "TargetPort": 0, "PublishedPort": 0, "PublishMode": ""
}]"#;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Data, Template, render_whole};

    fn show(fields: &str, data: &str, template: &str) -> Result<String, String> {
        let template = Template::parse(template).unwrap();
        let data = Data::parse(data).unwrap();
        let data = data.completed(&Data::parse(fields).unwrap());
        render_whole(&template, &data).map_err(|error| error.to_string())
    }

    #[test]
    fn template_shows_fields_missing_from_a_service_as_gos_zero_values() {
        let web = r#"{"ID": "a", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 2}},
            "TaskTemplate": {"ContainerSpec": {"Image": "redis", "StopGracePeriod": 10000000000}}}}"#;
        let show = |template: &str| show(&service(), web, template);
        for (field, expected) in [
            ("Spec.TaskTemplate.ContainerSpec.User", ""),
            ("Spec.TaskTemplate.ContainerSpec.TTY", "false"),
            ("Spec.TaskTemplate.ContainerSpec.Env", "[]"),
            ("Spec.TaskTemplate.ContainerSpec.StopGracePeriod", "10s"),
            ("Spec.TaskTemplate.ForceUpdate", "0"),
            ("Spec.Labels", "map[]"),
            ("Spec.Mode.Replicated.Replicas", "2"),
            ("Spec.Mode.Global", "<nil>"),
            ("UpdateStatus", "<nil>"),
            ("Endpoint.Ports", "[]"),
        ] {
            assert_eq!(
                show(&format!("{{{{.{field}}}}}")).as_deref(),
                Ok(expected),
                "{field}"
            );
        }
        for wrong in [
            "Spec.TaskTemplate.ContainerSpec.Usr",
            "Specs",
            "UpdateStatus.State",
        ] {
            assert!(show(&format!("{{{{.{wrong}}}}}")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn template_shows_fields_missing_from_networks_and_secrets_as_gos_zero_values() {
        let network = r#"{"Name": "a", "Id": "b", "Containers": null, "EnableIPv6": true}"#;
        let text = "{{.ID}}{{.Containers}}{{.EnableIPv6}}{{.Internal}}{{.IPAM.Driver}}";
        let shown = show(NETWORK, network, text);
        assert_eq!(shown.as_deref(), Ok("bmap[]truefalse"));
        assert!(show(NETWORK, network, "{{.Internl}}").is_err());
        let shown = show(FILE, r#"{"ID": "a"}"#, "{{.Spec.Labels}}{{.Spec.Driver}}");
        assert_eq!(shown.as_deref(), Ok("map[]<nil>"));
        assert!(show(FILE, r#"{"ID": "a"}"#, "{{.Name}}").is_err());
        assert!(show(NODE, "{}", "{{.Description.Hostnam}}").is_err());
        assert_eq!(show(INFO, "{}", "{{.Swarm.Nodes}}").as_deref(), Ok("0"));
        assert_eq!(
            show(CONTEXT, "{}", "{{.Metadata.Description}}").as_deref(),
            Ok("")
        );
    }
}
