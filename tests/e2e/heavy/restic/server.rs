//! MinIO, with a copy of one repository for each case.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use anyhow::Result;
use orch_lab::lab::volumes;
use tempfile::TempDir;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait::{self, secs};

use super::proxy::Proxy;
use super::{Client, empty_repository, shell};

pub const USER: &str = "orchd";
pub const PASSWORD: &str = "only-for-this-test";

pub struct Server {
    _process: Background,
    directory: TempDir,
    pub address: SocketAddr,
    /// The snapshots of the repository, whose rows are `old` and `new`.
    pub old: String,
    pub new: String,
}

/// A repository, with one client behind a proxy and one that reaches it directly.
pub struct Case {
    pub proxy: Proxy,
    pub client: Client,
    pub observer: Client,
    /// Where MinIO stores it, with a directory for each object.
    pub objects: PathBuf,
}

impl Server {
    pub async fn start() -> Result<Self> {
        let directory = tempfile::tempdir_in("/dev/shm")?;
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let process = Cmd::new(volumes::minio()?)
            .words(&format!("server --quiet --address {address}"))
            .arg(directory.path().join("s3"))
            .env("HOME", directory.path())
            .env("MINIO_ROOT_USER", USER)
            .env("MINIO_ROOT_PASSWORD", PASSWORD)
            .env("MINIO_UPDATE", "off")
            .env("MINIO_BROWSER", "off")
            .limit(secs(900))
            .background()?;
        let put = format!(
            "curl -sSf -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u {USER}:{PASSWORD} \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://{address}/bucket"
        );
        wait::until("the bucket", secs(60), || shell(directory.path(), &put))?;
        let upload = format!("for file in config keys/*; do {put}/seed/$file -T $file; done");
        shell(&empty_repository(), &upload)?;
        let client = Client::new(&format!("s3:http://{address}/bucket/seed"))?;
        let restic = client.restic().await?;
        Ok(Self {
            old: client.save(&restic, "old\n").await?,
            new: client.save(&restic, "new\n").await?,
            _process: process,
            directory,
            address,
        })
    }

    pub fn without_repository(&self) -> Result<Case> {
        let (proxy, name) = (Proxy::start(self.address)?, rand::random::<u64>());
        Ok(Case {
            client: Client::new(&format!("s3:http://{}/bucket/{name}", proxy.address))?,
            observer: Client::new(&format!("s3:http://{}/bucket/{name}", self.address))?,
            objects: self.directory.path().join(format!("s3/bucket/{name}")),
            proxy,
        })
    }

    pub fn with_repository(&self) -> Result<Case> {
        let case = self.without_repository()?;
        let seed = case.objects.with_file_name("seed");
        Cmd::new("cp").arg("-r").arg(seed).arg(&case.objects).ok()?;
        Ok(case)
    }
}
