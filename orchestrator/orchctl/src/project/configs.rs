//! Compose bind-mounts a config that comes from a file, so it can be a script, a directory, or of
//! any size. What a cluster cannot store as a config becomes a read-only mount.

use std::path::Path;

use orch_stack_file::Node;
use serde_json::json;

use super::directory::Directory;
use super::mounts::{Mount, Source, normalized};
use super::permissions::Permissions;
use super::{Project, items, take, text};

/// The smallest size that is too large for a config.
const SIZE_LIMIT: u64 = 1000 * 1024;

/// What the `file` of a config or secret is on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigFile {
    /// A file that cannot be read.
    Plain,
    /// A file that fits into a config.
    Readable(Permissions),
    /// A directory or a larger file.
    TooLarge,
}

impl ConfigFile {
    /// Looks at a file of the project in the directory `checkout`.
    pub fn at(path: &Path, checkout: &Path) -> Self {
        match (path.metadata(), checkout.metadata()) {
            (Ok(file), _) if file.is_dir() || file.len() >= SIZE_LIMIT => Self::TooLarge,
            (Ok(file), Ok(checkout)) => Self::Readable(Permissions::of(&file, &checkout)),
            (Err(_), _) | (_, Err(_)) => Self::Plain,
        }
    }
}

impl Project {
    pub(super) fn translate_configs(
        &mut self,
        written: &Node,
        inspect: &dyn Fn(&Path) -> ConfigFile,
    ) {
        let Some(declared) = self.sections.get("configs") else {
            return;
        };
        for service in self.services.values_mut() {
            let mut kept = Vec::new();
            for config in items(&take(&mut service.keys, "configs")).cloned() {
                let name = text(&config["source"]).to_owned();
                let file = declared[&name]["file"].as_str().map(Path::new);
                if let Some(file) = file
                    && inspect(file) == ConfigFile::TooLarge
                {
                    let key = normalized(written_file(written, &name).unwrap_or(file));
                    let directory = self.directories.entry(key.clone());
                    directory
                        .or_insert_with(|| Directory::at(file.to_owned()))
                        .must_exist = true;
                    let target = config["target"].as_str().unwrap_or(&name);
                    let target = Path::new("/").join(target).display().to_string();
                    service.mounts.push(Mount {
                        source: Source::Directory(key),
                        keys: json!({"type": "bind", "source": file, "target": target}),
                        target,
                        read_only: true,
                        subpath: None,
                        is_given: false,
                    });
                    continue;
                }
                kept.push(config);
            }
            if !kept.is_empty() {
                service.keys["configs"] = json!(kept);
            }
        }
    }
}

/// The path of a config as the Compose file has it.
fn written_file<'a>(written: &'a Node, name: &str) -> Option<&'a Path> {
    let config = written.get("configs")?.get(name)?;
    config.get("file")?.as_text().map(Path::new)
}
