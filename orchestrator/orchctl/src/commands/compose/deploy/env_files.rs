//! Reads the files of `run --env-from-file`, and loads a project in which a service lacks its
//! `env_file`.
//!
//! Newer versions of Docker Compose read only the files of the services that they start, but their
//! `config` reads all or none. So the other services get their variables from a second project.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use orch_stack_file::{EnvFiles, Source};
use serde::{Deserialize, Serialize};

use crate::client::environment;
use crate::{input, output};

/// The variables in these files, as `NAME=VALUE`.
pub fn read_variables(files: &[PathBuf]) -> Result<Vec<String>> {
    let mut read = EnvFiles::default();
    for file in files {
        let name = &file.display().to_string();
        let bytes = &input::read_small_file(file).with_context(|| format!("cannot read {name}"))?;
        read.read(Source { name, bytes }, &environment)?;
    }
    for warning in &read.warnings {
        output::diagnostic(&warning.to_string());
    }
    let values = read.values.iter();
    Ok(values
        .map(|(name, value)| format!("{name}={value}"))
        .collect())
}

/// A project whose services have nothing but their variables.
#[derive(Debug, Serialize, Deserialize)]
pub struct Environments {
    name: String,
    pub services: BTreeMap<String, Environment>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Environment {
    #[serde(default = "any_image")]
    image: String,
    #[serde(default)]
    pub environment: BTreeMap<String, Option<String>>,
    #[serde(default)]
    env_file: Vec<EnvFile>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum EnvFile {
    Short(String),
    Long {
        path: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        required: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        format: Option<String>,
    },
}

/// Compose refuses a service without an image.
fn any_image() -> String {
    "scratch".to_owned()
}

impl Environments {
    /// Takes out the required files that do not exist. Returns one for each service that has any.
    pub fn take_missing(&mut self) -> BTreeMap<String, String> {
        let mut missing = BTreeMap::new();
        for (key, service) in &mut self.services {
            let mut paths = service.env_file.iter().filter_map(EnvFile::required_path);
            if let Some(path) = paths.find(|path| !Path::new(path).exists()) {
                missing.insert(key.clone(), path);
                service.env_file.clear();
            }
        }
        missing
    }
}

impl EnvFile {
    fn required_path(&self) -> Option<String> {
        match self {
            Self::Long {
                required: Some(false),
                ..
            } => None,
            Self::Short(path) | Self::Long { path, .. } => Some(path.replace("$$", "$")),
        }
    }
}
