//! Secrets and configs: the spec that is posted, the object as Docker shows it, and how containers
//! refer to them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_api_types::{FileReference, FileTarget};
use orch_core::base::ids::FileId;
use orch_core::objects::{Content, FileKind, FileMount, FileSpec, Labels, StoredFile};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::scalar::{is_default, object};
use super::{ConvertError, lossless};

/// Readable for all, as Docker's clients request it.
const DEFAULT_MODE: u32 = 0o444;

/// Wire shape of a spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Spec {
    name: String,
    labels: Labels,
    #[serde(skip_serializing_if = "is_default")]
    data: String,
    #[serde(skip_serializing_if = "is_default")]
    templating: Option<Templating>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Templating {
    name: String,
}

/// The only template language.
const GOLANG: &str = "golang";

/// Reads a posted spec. Refuses it if anything in it would be lost.
pub fn decode(input: &Value) -> Result<FileSpec, ConvertError> {
    let wire: Spec = lossless::parse(input)?;
    lossless::ensure_kept(input, &wire)?;
    if let Some(driver) = wire.templating.iter().find(|driver| driver.name != GOLANG) {
        let words = format!("\"{}\" is not supported: use {GOLANG}", driver.name);
        return Err(ConvertError::invalid("Templating.Name", words));
    }
    let data = STANDARD
        .decode(&wire.data)
        .map_err(|error| ConvertError::invalid("Data", format!("not base64: {error}")))?;
    Ok(FileSpec {
        name: wire.name,
        labels: wire.labels,
        data: Content(data),
        is_template: wire.templating.is_some(),
    })
}

/// As Docker shows it: a secret without its content.
pub fn render(file: &StoredFile) -> Value {
    let data = match file.kind {
        FileKind::Secret => String::new(),
        FileKind::Config => STANDARD.encode(&file.spec.data.0),
    };
    let spec = Spec {
        name: file.spec.name.clone(),
        labels: file.spec.labels.clone(),
        data,
        templating: file.spec.is_template.then(|| Templating {
            name: GOLANG.to_owned(),
        }),
    };
    object(file.id.as_str(), &file.meta, json!({ "Spec": spec }))
}

pub fn decode_reference(kind: FileKind, wire: FileReference) -> Result<FileMount, ConvertError> {
    let (id, source) = match kind {
        FileKind::Secret => (wire.secret_id, wire.secret_name),
        FileKind::Config => (wire.config_id, wire.config_name),
    };
    let file = wire.file.unwrap_or_default();
    let number = |what, text: &str| match text {
        "" => Ok(0),
        text => text
            .parse()
            .map_err(|_| ConvertError::invalid(what, format!("\"{text}\" is not a number"))),
    };
    Ok(FileMount {
        file: FileId::parse(&id)
            .map_err(|error| ConvertError::invalid(kind.as_str(), error.to_string()))?,
        kind,
        target: match file.name.is_empty() {
            true => source.clone(),
            false => file.name,
        },
        source,
        uid: number("UID", &file.uid)?,
        gid: number("GID", &file.gid)?,
        mode: file.mode.unwrap_or(DEFAULT_MODE),
    })
}

/// The references to files of one kind.
pub fn encode_references(kind: FileKind, files: &[FileMount]) -> Vec<FileReference> {
    let files = files.iter().filter(|file| file.kind == kind);
    let encode = |file: &FileMount| {
        let (id, name) = (file.file.to_string(), file.source.as_str());
        let target = FileTarget {
            name: file.target.clone(),
            uid: file.uid.to_string(),
            gid: file.gid.to_string(),
            mode: Some(file.mode),
        };
        match kind {
            FileKind::Secret => FileReference::to_secret(&id, name, target),
            FileKind::Config => FileReference::to_config(&id, name, target),
        }
    };
    files.map(encode).collect()
}

#[cfg(test)]
mod tests {
    use orch_core::objects::Meta;

    use super::*;

    #[test]
    fn content_of_a_config_is_shown_and_that_of_a_secret_is_not() {
        let posted = json!({"Name": "key", "Labels": {"a": "b"}, "Data": "c2VjcmV0"});
        let spec = decode(&posted).unwrap();
        assert_eq!(spec.data, Content(b"secret".to_vec()));
        let shown = |kind| {
            let (id, meta) = (FileId::from_random(1), Meta::default());
            let spec = spec.clone();
            render(&StoredFile {
                id,
                meta,
                kind,
                spec,
                is_replaced: false,
            })["Spec"]
                .clone()
        };
        assert_eq!(shown(FileKind::Config), posted);
        let without = json!({"Name": "key", "Labels": {"a": "b"}});
        assert_eq!(shown(FileKind::Secret), without);
    }

    #[test]
    fn secrets_with_invalid_data_a_driver_or_unknown_templating_are_refused() {
        for posted in [
            json!({"Name": "key", "Data": "?"}),
            json!({"Name": "key", "Data": "YQ==", "Driver": {"Name": "vault"}}),
            json!({"Name": "key", "Data": "YQ==", "Templating": {"Name": "jinja"}}),
        ] {
            assert!(decode(&posted).is_err(), "{posted}");
        }
    }
}
