//! The values that templates in a task's spec can use, with Swarm's names.

use orch_template::Data;
use serde_json::json;

use crate::objects::Labels;
use crate::objects::node::NodeDescription;

/// The values of `.Service`, `.Node` and `.Task`. Each tuple begins with the object's id.
pub fn template_values(
    (service, name, labels): (&str, &str, &Labels),
    (node, host): (&str, &NodeDescription),
    (task, slot): (&str, &str),
) -> Data {
    let fields = json!({
        "Service": { "ID": service, "Name": name, "Labels": labels },
        "Node": {
            "ID": node,
            "Hostname": host.hostname,
            "Platform": { "Architecture": host.architecture, "OS": host.os },
        },
        "Task": { "ID": task, "Name": format!("{name}.{slot}.{task}"), "Slot": slot },
    });
    // This never fails, because the values are texts.
    Data::from_serialize(&fields).unwrap_or(Data::Null)
}
