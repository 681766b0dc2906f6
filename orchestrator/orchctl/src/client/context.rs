//! Docker's contexts: daemons by name, in the folder that docker's CLI keeps them in.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{
    Error, Host,
    package::{MANAGERS, Package, SUDO},
    suggestion::did_you_mean,
};
use crate::flags::DockerEndpoint;

/// The context that exists without a file: this host's daemon.
pub const DEFAULT: &str = "default";
/// The file with the name of orchctl's context. Docker drops unknown keys from `config.json`.
const OWN_CHOICE: &str = "orchctl-context.json";

/// Docker's configuration folder.
#[derive(Debug, Clone)]
pub struct DockerConfig(PathBuf);

/// A context: a name for a daemon, with its address and TLS files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    /// Its name.
    pub name: String,
    /// The user's description.
    pub description: String,
    /// The address as it was given to docker; none means the default.
    pub host: String,
    /// The addresses of all managers that it knows, including `host`; or none.
    pub managers: Vec<String>,
    /// Whether their logins may use sudo.
    pub may_sudo: bool,
    /// Accepts any certificate of the daemon.
    pub skip_tls_verify: bool,
    /// The folder with its certificates, if it has any.
    pub tls: Option<PathBuf>,
}

impl DockerConfig {
    /// The folder that docker would use in this environment.
    pub fn locate(env: &impl Fn(&str) -> Option<String>) -> Self {
        // systemd starts services such as fail2ban without `HOME`. Docker then uses the account's.
        let home = || env("HOME").map(PathBuf::from).or_else(std::env::home_dir);
        Self(match env("DOCKER_CONFIG") {
            Some(folder) => folder.into(),
            None => home().unwrap_or_default().join(".docker"),
        })
    }

    /// A file or folder in it.
    pub fn join(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// `config.json`, or an empty object if docker has not written it.
    pub fn read(&self) -> Result<Value, Error> {
        read_json(&self.join("config.json")).map(|config| config.unwrap_or(json!({})))
    }

    /// What `docker context use` has chosen.
    pub fn dockers_context(&self) -> Result<Option<String>, Error> {
        Ok(chosen_in(&self.read()?))
    }

    /// What [`Self::use_context`] has chosen. Until it has, orchctl follows docker.
    pub fn current_context(&self) -> Result<Option<String>, Error> {
        match self.own_context()? {
            Some(name) => Ok(Some(name)),
            None => self.dockers_context(),
        }
    }

    fn own_context(&self) -> Result<Option<String>, Error> {
        let own = read_json(&self.join(OWN_CHOICE))?;
        Ok(own.as_ref().and_then(chosen_in))
    }

    /// Sets orchctl's context. Docker's stays, because a `docker compose up` or a prune that is
    /// meant for this machine must not reach a cluster.
    pub fn use_context(&self, name: &str) -> Result<(), Error> {
        if name != DEFAULT {
            self.context(name)?;
        }
        let choice = json!({ "currentContext": name });
        write_private(&self.join(OWN_CHOICE), choice.to_string())
    }

    /// A context by name.
    pub fn context(&self, name: &str) -> Result<Context, Error> {
        let [meta, tls] = self.places(name);
        match read_json(&meta.join("meta.json"))? {
            Some(meta) => Ok(read_context(&meta, &tls)),
            None => {
                let known = self.contexts()?;
                let names = known.iter().map(|context| context.name.as_str());
                Err(Error::NoContext {
                    name: name.to_owned(),
                    hint: did_you_mean(name, names),
                })
            }
        }
    }

    /// All contexts by name, without the default one.
    pub fn contexts(&self) -> Result<Vec<Context>, Error> {
        let folder = self.join("contexts/meta");
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
        };
        let entries = entries.map_err(|source| Error::File {
            path: folder,
            source,
        })?;
        let mut contexts = Vec::new();
        for entry in entries {
            if let Some(meta) = read_json(&entry.path().join("meta.json"))? {
                let tls = self.join("contexts/tls").join(entry.file_name());
                contexts.push(read_context(&meta, &tls));
            }
        }
        contexts.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(contexts)
    }

    /// A context with its files, to change or export it.
    pub fn package(&self, name: &str) -> Result<Package, Error> {
        if name == DEFAULT {
            let endpoint = DockerEndpoint {
                host: Host::default().to_string(),
                ..DockerEndpoint::default()
            };
            return Package::new(&endpoint);
        }
        self.context(name)?;
        let [meta, tls] = self.places(name);
        let files = read_files(&tls).map_err(|source| Error::File { path: tls, source })?;
        let path = meta.join("meta.json");
        let package = Package::of(read_json(&path)?.unwrap_or_default(), files);
        package.map_err(|source| Error::File { path, source })
    }

    /// Writes a context as docker does, and replaces an existing one.
    pub fn put(&self, name: &str, package: Package) -> Result<(), Error> {
        let [meta, tls] = self.places(name);
        remove(&tls)?;
        for (file, data) in &package.files {
            write_private(&tls.join(file), data)?;
        }
        // Written last, because the context exists as soon as this file does.
        let mut text = package.meta;
        text["Name"] = json!(name);
        write_private(&meta.join("meta.json"), text.to_string())
    }

    /// What `context inspect` shows.
    pub fn inspect(&self, name: &str) -> Result<Value, Error> {
        let Package { mut meta, files } = self.package(name)?;
        let mut material = BTreeMap::<&str, Vec<&str>>::new();
        for (endpoint, file) in files.keys().filter_map(|path| path.split_once('/')) {
            material.entry(endpoint).or_default().push(file);
        }
        let [meta_path, tls_path] = match name {
            DEFAULT => ["<IN MEMORY>"; 2].map(PathBuf::from),
            name => self.places(name),
        };
        meta["Name"] = json!(name);
        meta["TLSMaterial"] = json!(material);
        meta["Storage"] = json!({ "MetadataPath": meta_path, "TLSPath": tls_path });
        Ok(meta)
    }

    /// Removes a context and its copies of files. A program that used it gets the default one.
    pub fn remove_context(&self, name: &str) -> Result<(), Error> {
        self.context(name)?;
        if self.own_context()?.as_deref() == Some(name) {
            self.use_context(DEFAULT)?;
        }
        let mut config = self.read()?;
        if chosen_in(&config).as_deref() == Some(name)
            && let Some(fields) = config.as_object_mut()
        {
            fields.remove("currentContext");
            write_private(&self.join("config.json"), format!("{config:#}"))?;
        }
        self.places(name).iter().try_for_each(|path| remove(path))
    }

    /// The folders of a context: for its metadata, and for its TLS files.
    fn places(&self, name: &str) -> [PathBuf; 2] {
        let digest = Sha256::digest(name.as_bytes());
        let id: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        ["meta", "tls"].map(|part| self.join("contexts").join(part).join(&id))
    }
}

fn chosen_in(settings: &Value) -> Option<String> {
    let name = settings["currentContext"].as_str();
    name.filter(|name| !name.is_empty()).map(str::to_owned)
}

fn remove(folder: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|source| Error::File {
            path: folder.to_owned(),
            source,
        }),
    }
}

/// Writes a file that only its owner can read, because it may have passwords or keys. Creates
/// missing folders, and replaces the file as a whole.
fn write_private(path: &Path, data: impl AsRef<[u8]>) -> Result<(), Error> {
    let write = || {
        let folder = path.parent().unwrap_or(path);
        let mut folders = fs::DirBuilder::new();
        folders.recursive(true).mode(0o700).create(folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(data.as_ref())?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })
}

/// The files of a context's endpoints, such as `docker/ca.pem`.
fn read_files(tls: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut files = BTreeMap::new();
    if !tls.is_dir() {
        return Ok(files);
    }
    for endpoint in fs::read_dir(tls)? {
        let endpoint = endpoint?;
        for file in fs::read_dir(endpoint.path())? {
            let file = file?;
            let names = [endpoint.file_name(), file.file_name()];
            let path = names
                .map(|name| name.to_string_lossy().into_owned())
                .join("/");
            files.insert(path, fs::read(file.path())?);
        }
    }
    Ok(files)
}

fn read_context(meta: &Value, tls: &Path) -> Context {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let endpoint = &meta["Endpoints"]["docker"];
    let tls = tls.join("docker");
    // After `context update` with another host, the list may be that of another cluster.
    let managers = meta["Metadata"][MANAGERS].as_array();
    let managers = managers.filter(|managers| managers.contains(&endpoint["Host"]));
    Context {
        may_sudo: managers.is_some() && meta["Metadata"][SUDO] == true,
        managers: managers.into_iter().flatten().map(text).collect(),
        name: text(&meta["Name"]),
        description: text(&meta["Metadata"]["Description"]),
        host: text(&endpoint["Host"]),
        skip_tls_verify: endpoint["SkipTLSVerify"] == true,
        tls: tls.is_dir().then_some(tls),
    }
}

fn read_json(path: &Path) -> Result<Option<Value>, Error> {
    let wrong = |source| Error::File {
        path: path.to_owned(),
        source,
    };
    match fs::read_to_string(path) {
        Ok(text) => serde_json::from_str(&text)
            .map(Some)
            .map_err(|source| wrong(source.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(wrong(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_are_found_without_the_variable_home() {
        let config = DockerConfig::locate(&|_| None);
        assert_eq!(config.0, std::env::home_dir().unwrap().join(".docker"));
    }

    #[test]
    fn managers_are_forgotten_when_a_context_is_pointed_elsewhere() {
        let managers = ["ssh://n1", "ssh://n2"].map(str::to_owned);
        let mut package = Package::of_managers(&managers);
        let known = |package: &Package| read_context(&package.meta, Path::new("/none")).managers;
        assert_eq!(known(&package), managers);
        package
            .set_endpoint(&"host=ssh://n2".parse().unwrap())
            .unwrap();
        assert_eq!(known(&package), managers);
        package
            .set_endpoint(&"host=ssh://other".parse().unwrap())
            .unwrap();
        assert!(known(&package).is_empty());
    }

    #[test]
    fn contexts_can_be_created_selected_and_removed_beside_dockers_settings() {
        let folder = tempfile::tempdir().unwrap();
        let config = DockerConfig(folder.path().to_owned());
        let kept = r#"{"auths": {"r": {"auth": "x"}}, "currentContext": "old"}"#;
        fs::write(config.join("config.json"), kept).unwrap();
        fs::write(config.join("own.pem"), "certificate").unwrap();
        let file = config.join("own.pem").display().to_string();
        let endpoint = format!("host=tcp://prod:2376,ca={file}").parse().unwrap();
        let package = Package::new(&endpoint).unwrap();
        config.put("prod", package).unwrap();
        let made = config.context("prod").unwrap();
        assert_eq!(
            (made.host.as_str(), made.skip_tls_verify),
            ("tcp://prod:2376", false)
        );
        let copy = made.tls.clone().unwrap().join("ca.pem");
        assert_eq!(fs::read_to_string(copy).unwrap(), "certificate");
        assert_eq!(config.contexts().unwrap(), [made]);
        assert_eq!(config.current_context().unwrap().as_deref(), Some("old"));
        config.use_context("prod").unwrap();
        assert_eq!(config.current_context().unwrap().as_deref(), Some("prod"));
        let error = config.use_context("prdo").unwrap_err().to_string();
        assert!(error.contains("did you mean \"prod\""), "{error}");
        config.remove_context("prod").unwrap();
        assert!(config.contexts().unwrap().is_empty());
        // Docker's context may be another cluster.
        assert_eq!(config.current_context().unwrap().as_deref(), Some(DEFAULT));
        let settings = fs::read_to_string(config.join("config.json")).unwrap();
        assert_eq!(settings, kept);
    }

    #[test]
    fn docker_keeps_its_other_settings_when_its_context_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let config = DockerConfig(folder.path().to_owned());
        let settings = r#"{"auths": {}, "currentContext": "prod"}"#;
        fs::write(config.join("config.json"), settings).unwrap();
        let package = Package::of_managers(&["ssh://n1".to_owned()]);
        config.put("prod", package).unwrap();
        config.remove_context("prod").unwrap();
        assert_eq!(config.read().unwrap(), json!({ "auths": {} }));
    }

    #[test]
    fn contexts_can_be_inspected_changed_exported_and_imported() {
        let folder = tempfile::tempdir().unwrap();
        let config = DockerConfig(folder.path().to_owned());
        let file = config.join("own.pem");
        fs::write(&file, "certificate").unwrap();
        let endpoint = format!("host=tcp://prod:2376,ca={}", file.display());
        let mut package = Package::new(&endpoint.parse().unwrap()).unwrap();
        package.describe("real");
        config.put("prod", package.clone()).unwrap();
        let shown = config.inspect("prod").unwrap();
        assert_eq!(shown["Metadata"], json!({ "Description": "real" }));
        assert_eq!(shown["TLSMaterial"], json!({ "docker": ["ca.pem"] }));
        let path = PathBuf::from(shown["Storage"]["TLSPath"].as_str().unwrap());
        assert!(path.join("docker/ca.pem").is_file());

        let carried = Package::unpack(&config.package("prod").unwrap().pack().unwrap()).unwrap();
        config.put("copy", carried).unwrap();
        let copy = config.context("copy").unwrap();
        assert_eq!(
            (copy.name.as_str(), copy.host.as_str()),
            ("copy", "tcp://prod:2376")
        );
        assert_eq!(config.package("copy").unwrap().files, package.files);

        let mut changed = config.package("copy").unwrap();
        changed
            .set_endpoint(&"host=tcp://other".parse().unwrap())
            .unwrap();
        config.put("copy", changed).unwrap();
        let copy = config.context("copy").unwrap();
        assert_eq!((copy.host.as_str(), copy.tls), ("tcp://other", None));
        assert_eq!(copy.description, "real");
        let default = config.inspect(DEFAULT).unwrap();
        assert_eq!(
            default["Endpoints"]["docker"]["Host"],
            Host::default().to_string()
        );
    }
}
