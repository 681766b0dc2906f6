//! Stores secrets and configs without content.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::stack::StoredFile;

/// A cluster stores no empty file, but it stores a template whose result is empty.
pub fn allow_empty(file: &mut StoredFile) {
    if let Some(spec) = file.spec.as_mut().filter(|spec| spec["Data"] == "") {
        spec["Data"] = json!(STANDARD.encode(r#"{{""}}"#));
        spec["Templating"] = json!({"Name": "golang"});
    }
}
