//! The TLS certificate and the bearer tokens for orchd's metrics and for read-only use of its API,
//! and requests that use them from outside of the cluster.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{CLIENT, Host, host};
use orch_lab::story::stage::Stage;
use xtask_base::cmd::Cmd;

use crate::guide::page::Page;

pub const API_PORT: u16 = 2376;
pub const METRICS_PORT: u16 = 9325;
pub const METRICS_TOKEN: &str = "token-for-the-metrics";
pub const READ_TOKEN: &str = "token-for-reading-the-api";

/// A folder with the files by which daemons and their clients trust each other.
pub struct Access {
    folder: PathBuf,
}

/// The answer to a request.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub content_type: String,
    pub body: String,
}

impl Access {
    /// Writes the tokens, and creates one certificate for both hosts with the guide's script.
    pub fn create(manager: Host, worker: Host) -> Result<Self> {
        let folder = manager.state().join("monitoring");
        fs::create_dir_all(&folder)?;
        let page = Page::read("engine-api.md")?;
        let (_, script) = page.files.first().context("the page has a script")?;
        let names = format!("IP:{},IP:{}", manager.address(), worker.address());
        let make = Cmd::new("sh").args(["-c", script, "sh", &names]);
        make.dir(&folder).ok()?;
        for (name, token) in [("metrics-token", METRICS_TOKEN), ("read-token", READ_TOKEN)] {
            fs::write(folder.join(name), format!("{token}\n"))?;
            // The daemons get the tokens as an editor on Windows saves them: with a byte order mark
            // and CRLF.
            let saved = format!("\u{feff}{token}\r\n");
            fs::write(folder.join(format!("{name}.txt")), saved)?;
        }
        Ok(Self { folder })
    }

    /// The path of a file in the folder of the certificate and the tokens. The path is valid on all
    /// machines of the lab.
    pub fn file(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    pub fn tls_options(&self) -> [String; 2] {
        [
            format!("--tlscert={}", self.file("server-cert.pem")),
            format!("--tlskey={}", self.file("server-key.pem")),
        ]
    }

    pub fn metrics_token_option(&self) -> String {
        format!("--metrics-token-file={}", self.file("metrics-token.txt"))
    }

    pub fn read_token_option(&self) -> String {
        format!("--read-token-file={}", self.file("read-token.txt"))
    }

    /// Sends a request over TLS, with a bearer token if there is one and further options of curl.
    pub fn request(&self, url: &str, token: Option<&str>, options: &[&str]) -> Result<Answer> {
        let mut curl = host::cmd_on(CLIENT, "curl")?.words("--silent --show-error --max-time 20");
        if let Some(token) = token {
            curl = curl.args(["--header", &format!("Authorization: Bearer {token}")]);
        }
        let curl = curl.args(["--cacert", &self.file("ca.pem")]).args(options);
        let curl = curl.args(["--write-out", "\n%{http_code} %{content_type}", url]);
        let text = curl.ok()?;
        let (body, last) = text.rsplit_once('\n').context("curl adds a line")?;
        let (status, content_type) = last.split_once(' ').context("curl writes both")?;
        Ok(Answer {
            status: status.parse()?,
            content_type: content_type.to_owned(),
            body: body.to_owned(),
        })
    }

    /// The metrics of a host, for a request with this header `Accept`.
    pub fn scrape(&self, host: Host, accept: &str) -> Result<Answer> {
        let options = ["--header", &format!("Accept: {accept}")];
        let answer = self.request(&metrics_url(host), Some(METRICS_TOKEN), &options)?;
        ensure!(answer.status == 200, "{answer:?}");
        Ok(answer)
    }
}

fn metrics_url(host: Host) -> String {
    format!("https://{}:{METRICS_PORT}/metrics", host.address())
}

/// Tokens that must not be accepted in place of `right`: a missing one (`None`), a shorter one, a
/// longer one, and `other`, which is meant for something else.
pub fn wrong_tokens(right: &str, other: &str) -> [Option<String>; 4] {
    [
        None,
        Some(right[..right.len() - 1].to_owned()),
        Some(format!("{right}x")),
        Some(other.to_owned()),
    ]
}

pub fn metrics_need_their_token(stage: &Stage, access: &Access, host: Host) -> Result<()> {
    for token in wrong_tokens(METRICS_TOKEN, READ_TOKEN) {
        let answer = access.request(&metrics_url(host), token.as_deref(), &[])?;
        let is_refused = answer.status == 401 && !answer.body.contains("orchd_build_info");
        ensure!(is_refused, "with the token {token:?}: {answer:?}");
    }
    let claim = format!("{} shows its metrics only for their token", host.name());
    stage.holds(&claim, Ok(()))
}
