//! What the two ends of a copy say to each other. Each stream has one request and its response;
//! after that of [`Action::Send`], it carries rsync's protocol.
//!
//! Neither end passes arguments to the other one's rsync.

use std::io;

use orch_core::objects::{Content, Labels};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::scan::Usage;

/// `POST PATH/ID` with an upgrade: a stream to the source of an operation.
pub const OPERATIONS_PATH: &str = "/orch/operations";
/// The value of the header `Upgrade`.
pub const UPGRADE_PROTOCOL: &str = "orchd-volume/1";
/// Bytes that each direction of a stream copies at once.
pub(super) const BUFFER: usize = 256 << 10;
const MAX_MESSAGE_BYTES: u32 = 256 << 20;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub volume: String,
    pub action: Action,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Action {
    /// Begins a pass. `since` names the scan before the last complete pass.
    Scan { since: Option<u64>, is_final: bool },
    /// Runs rsync.
    Send(Mode),
    /// Fails if the volume has changed since the scan with this fingerprint.
    Verify(Fingerprint),
}

pub(super) type Fingerprint = [u8; 16];

/// The response to [`Action::Scan`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Survey {
    /// Names this scan.
    pub token: u64,
    pub fingerprint: Fingerprint,
    pub usage: Usage,
    /// The paths below `_data` whose content may have changed; `None` stands for all.
    pub suspects: Option<Vec<Content>>,
    /// Whether the source's file system allows fewer suspects than all files.
    pub is_incremental: bool,
    pub labels: Labels,
    /// Differs between engines with another `userns-remap`.
    pub root_group: u32,
}

/// Which files a run of rsync compares by content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Mode {
    /// All, and it brings over the whole tree.
    Everything,
    /// Those with another size or time, and it brings over the whole tree.
    Tree,
    /// Those of a list, which it updates in place.
    Listed,
}

const SHARED: &str = "--timeout=120";

impl Mode {
    pub(super) fn receiver_options(self) -> String {
        let tree = "--numeric-ids --delete --partial --modify-window=-1";
        match self {
            Self::Everything => format!("-aHAXSI {tree} {SHARED}"),
            Self::Tree => format!("-aHAXS {tree} {SHARED}"),
            Self::Listed => format!(
                "-tSI --inplace --files-from=/input --from0 --no-implied-dirs \
                 --ignore-missing-args {SHARED}"
            ),
        }
    }

    /// What rsync 3.2 passes to its remote shell for the receiver's options. The letters after `e.`
    /// are the features of its protocol.
    pub(super) fn sender_options(self) -> String {
        let own = match self {
            Self::Everything => "-lHogDtpAXrISe.iLsfxCIvu --numeric-ids",
            Self::Tree => "-lHogDtpAXrSe.iLsfxCIvu --numeric-ids",
            Self::Listed => {
                "-tIRSe.LsfxCIvu --inplace --files-from=- --from0 --no-implied-dirs \
                 --ignore-missing-args"
            }
        };
        format!("--server --sender {own} {SHARED}")
    }
}

pub(super) async fn write(stream: &mut impl Stream, message: &impl Serialize) -> io::Result<()> {
    let bytes = rmp_serde::to_vec_named(message).map_err(io::Error::other)?;
    stream
        .write_u32(bytes.len().try_into().map_err(io::Error::other)?)
        .await?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(super) async fn read<T: DeserializeOwned>(stream: &mut impl Stream) -> io::Result<T> {
    let length = stream.read_u32().await?.min(MAX_MESSAGE_BYTES);
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    rmp_serde::from_slice(&bytes).map_err(io::Error::other)
}
