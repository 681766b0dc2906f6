//! Downloads orchd's packages from the release that this orchctl belongs to.
//!
//! curl does the transfers, because it knows the system's CAs and proxy variables. A package stays
//! in memory until its checksum is verified, so an interrupted download leaves no file.

#[cfg(test)]
mod tests;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use crate::output;
use crate::provision::Deb;

const CHECKSUMS: &str = "SHA256SUMS";
/// Limits in bytes, which end an endless response.
const LARGEST_CHECKSUMS: u64 = 1 << 20;
/// A package of debug builds must fit too.
const LARGEST_PACKAGE: u64 = 512 << 20;
/// `--disable` must come first. It ignores `.curlrc`, which could turn off the certificate check
/// or add headers to the output.
const CURL_OPTIONS: &str = "--disable --silent --show-error --fail --globoff --location \
    --max-redirs 10 --proto =https --proto-redir =https \
    --connect-timeout 30 --speed-limit 1024 --speed-time 30 --max-time 3600";

/// The file name of the package of orchctl's own version.
pub fn package_name(architecture: &str) -> String {
    format!("orchd_{}_{architecture}.deb", env!("CARGO_PKG_VERSION"))
}

/// The directory of a release's downloads.
pub struct Release {
    /// Without a slash at the end.
    url: String,
    /// Where verified packages are kept, for a run that continues a failed one or adds a node.
    cache: PathBuf,
    curl_options: Vec<String>,
}

impl Release {
    /// The mirror that the environment names, or else the release that orchctl was built for.
    pub fn find() -> Option<Self> {
        let mirror = env::var_os("ORCH_RELEASE_URL").unwrap_or_default();
        let mirror = mirror.to_string_lossy();
        let url = match mirror.trim() {
            "" => option_env!("ORCH_RELEASE_URL").unwrap_or_default(),
            url => url,
        };
        let cache = match env::var_os("XDG_CACHE_HOME").map(PathBuf::from) {
            Some(directory) if directory.is_absolute() => directory,
            _ => env::home_dir().unwrap_or_default().join(".cache"),
        };
        (!url.is_empty()).then(|| Self::new(url, cache.join("orchctl")))
    }

    fn new(url: &str, cache: PathBuf) -> Self {
        Self {
            url: url.trim_end_matches('/').to_owned(),
            cache,
            curl_options: CURL_OPTIONS.split_whitespace().map(str::to_owned).collect(),
        }
    }

    /// The package that [`Self::download`] provides for an architecture, which a host has reported.
    pub fn package(&self, architecture: &str) -> Option<Deb> {
        if !architecture
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric())
        {
            return None;
        }
        let name = package_name(architecture);
        Some(Deb {
            path: self.cache.join(&name),
            ..name.parse::<Deb>().ok()?
        })
    }

    /// Downloads and verifies packages. One in the cache is kept if it has the right checksum.
    pub async fn download(&self, packages: &[Deb]) -> Result<()> {
        if packages.is_empty() {
            return Ok(());
        }
        self.check_url()?;
        let checksums = self.get(CHECKSUMS, LARGEST_CHECKSUMS).await?;
        let checksums = String::from_utf8_lossy(&checksums);
        for package in packages {
            let name = package_name(&package.architecture);
            let expected = checksum_of(&name, &checksums)
                .with_context(|| format!("cannot use {}/{CHECKSUMS}", self.url))?;
            if fs::read(&package.path).is_ok_and(|data| sha256(&data) == expected) {
                continue;
            }
            output::line(&format!("Downloading {}/{name}", self.url))?;
            let data = self.get(&name, LARGEST_PACKAGE).await?;
            let actual = sha256(&data);
            ensure!(
                actual == expected,
                "{}/{name} is damaged or is not the package: its {} bytes have the checksum \
                 {actual}, but {CHECKSUMS} lists {expected}",
                self.url,
                data.len()
            );
            self.save(&package.path, &data).with_context(|| {
                let path = package.path.display();
                format!("cannot write {path} (XDG_CACHE_HOME chooses another directory)")
            })?;
        }
        Ok(())
    }

    /// Refuses a password, because messages and curl's command line would show it.
    fn check_url(&self) -> Result<()> {
        let is_valid = self.url.strip_prefix("https://").is_some_and(|rest| {
            let host = rest.split('/').next().unwrap_or_default();
            !host.contains('@') && !rest.contains(['?', '#'])
        });
        ensure!(
            is_valid,
            "ORCH_RELEASE_URL must have the form https://HOST/DIRECTORY, without a password or a \
             query"
        );
        Ok(())
    }

    async fn get(&self, name: &str, limit: u64) -> Result<Vec<u8>> {
        let url = format!("{}/{name}", self.url);
        let mut curl = Command::new("curl")
            .args(&self.curl_options)
            .args(["--url", url.as_str()])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot run curl to download {url}; is it installed?"))?;
        let body = curl.stdout.take().context("curl has no output")?;
        let mut data = Vec::new();
        body.take(limit + 1).read_to_end(&mut data).await?;
        ensure!(
            data.len() as u64 <= limit,
            "cannot download {url}: it is larger than {} MiB",
            limit >> 20
        );
        let ended = curl.wait_with_output().await?;
        let messages = String::from_utf8_lossy(&ended.stderr);
        ensure!(
            ended.status.success(),
            "cannot download {url}: {}",
            messages.lines().next().unwrap_or("curl was stopped")
        );
        Ok(data)
    }

    /// Replaces the file in one step, because another orchctl may be reading it.
    fn save(&self, path: &Path, data: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.cache)?;
        let mut file = NamedTempFile::new_in(&self.cache)?;
        file.write_all(data)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }
}

fn sha256(data: &[u8]) -> String {
    orch_content::Digest(Sha256::digest(data).into()).hex()
}

/// A file's checksum in lower case, from the output of `sha256sum`.
fn checksum_of(name: &str, checksums: &str) -> Result<String> {
    let (mut has_entries, mut found) = (false, None);
    for line in checksums.trim_start_matches('\u{feff}').lines() {
        let Some((checksum, file)) = line.trim().split_once([' ', '\t']) else {
            continue;
        };
        if checksum.len() != 64 || !checksum.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            continue;
        }
        has_entries = true;
        let file = file.trim_start().trim_start_matches('*');
        if file.trim_start_matches("./") == name {
            let checksum = checksum.to_ascii_lowercase();
            ensure!(
                found.is_none_or(|earlier: String| earlier == checksum),
                "it lists two checksums for {name}"
            );
            found = Some(checksum);
        }
    }
    ensure!(
        has_entries,
        "it is not a list of checksums; a proxy or a login page may have responded"
    );
    found.with_context(|| format!("it does not list {name}"))
}
