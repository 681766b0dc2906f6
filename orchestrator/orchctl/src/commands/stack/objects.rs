//! Lists the objects of a stack.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::Value;

use crate::client::{self, Client};
use crate::commands::filters;
use crate::flags::Assignment;
use crate::stack::NAMESPACE;

/// The filter of everything that belongs to a stack.
pub fn of(stack: &str) -> Assignment {
    Assignment {
        key: "label".to_owned(),
        value: format!("{NAMESPACE}={stack}"),
    }
}

/// The stack's services, networks, secrets or configs as the cluster has them, by name.
pub async fn objects(client: &Client, path: &str, stack: &str) -> Result<BTreeMap<String, Value>> {
    let filters = filters::encode(&[of(stack)]).unwrap_or_default();
    let found: Vec<Value> = client.get(path).query("filters", &filters).json().await?;
    let named = found.into_iter().filter_map(|object| {
        let name = client::name(&object)?.to_owned();
        Some((name, object))
    });
    Ok(named.collect())
}
