//! The step for API tokens.

use rmpv::Value;

use super::fields::Fields;
use crate::objects::token::ALL_STACKS;

/// Up to 0.6.0, a deployer that named no stacks had all of them.
pub(super) fn name_all_stacks(token: &mut Value) {
    let Some(rights) = token.field_mut("rights") else {
        return;
    };
    let names_none = rights["stacks"].as_array().is_some_and(Vec::is_empty);
    if names_none && rights["role"].as_str() == Some("Deployer") {
        rights.set("stacks", Value::Array(vec![ALL_STACKS.into()]));
    }
}
