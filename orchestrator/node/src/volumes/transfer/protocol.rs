//! What the two ends of a copy say to each other. Each stream has one request and its response;
//! after that of [`Action::Send`], it carries rsync's protocol.
//!
//! Neither end passes arguments to the other one's rsync.

use std::io;

use orch_core::objects::{Content, Labels};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::volumes::programs::Version;
use crate::volumes::remap::RootIds;
use crate::volumes::scan::Usage;

/// `POST PATH/ID` with an upgrade: a stream to the source of an operation.
pub const OPERATIONS_PATH: &str = "/orch/operations";
/// The value of the header `Upgrade`.
pub const UPGRADE_PROTOCOL: &str = "orchd-volume/1";
/// Bytes that each direction of a stream copies at once.
pub(crate) const BUFFER: usize = 256 << 10;
const MAX_MESSAGE_BYTES: u32 = 256 << 20;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub volume: String,
    pub action: Action,
    /// Always true. Without it, a source with 0.6.0 may send all files again.
    #[serde(skip_deserializing)]
    pub verifies: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Begins a pass. `since` names the scan before the last complete pass.
    Scan { since: Option<u64>, is_final: bool },
    /// Runs rsync.
    Send(Mode),
    /// Fails if the volume has changed since the scan with this fingerprint.
    Verify(Fingerprint),
    /// Asks for the digests of paths below `_data`. With `since`, a file that has changed since
    /// that scan is not read.
    Digest {
        paths: Vec<Content>,
        since: Option<u64>,
    },
}

pub(crate) type Fingerprint = [u8; 16];

/// The response to [`Action::Scan`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// Names this scan.
    pub token: u64,
    pub fingerprint: Fingerprint,
    pub usage: Usage,
    /// The paths below `_data` whose content may have changed; `None` stands for all.
    pub suspects: Option<Vec<Content>>,
    /// Whether the source's file system allows fewer suspects than all files.
    pub is_incremental: bool,
    pub labels: Labels,
    pub root_ids: RootIds,
    /// Always 0, which a target with 0.6.0 requires.
    #[serde(skip_deserializing)]
    pub root_group: u32,
    /// Always true. Without it, a target with 0.6.0 does not verify its copy.
    #[serde(skip_deserializing)]
    pub has_digests: bool,
}

/// Which files a run of rsync compares by content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    /// All, and it brings over the whole tree.
    Everything,
    /// Those with another size or time, and it brings over the whole tree.
    Tree,
    /// Those of a list, which it updates in place.
    Listed,
}

/// Starts rsync with the stream as descriptor 3, to which its remote shell connects it. Like ssh,
/// that shell must end with the other side: rsync waits for it.
pub(crate) const RECEIVER: &str = r#"exec 3<&0 </dev/null
    exec rsync --blocking-io --rsh "sh -c 'exec 4<&0; cat <&4 >&3 & exec cat <&3'" "$@""#;
const SHARED: &str = "--timeout=120";
/// An older receiver that makes holes in place keeps the old bytes where a file now ends in zeros,
/// and reports success. The sender's version and its option `-S` make no difference.
const MAKES_HOLES_IN_PLACE: Version = Version::new(3, 3);

impl Mode {
    /// The options for an rsync of this version, if that is known.
    pub(crate) fn receiver_options(self, version: Option<Version>) -> String {
        let makes_holes = version.is_some_and(|version| version >= MAKES_HOLES_IN_PLACE);
        let sparse = if makes_holes { "S" } else { "" };
        let tree = "--numeric-ids --delete --partial --modify-window=-1";
        match self {
            Self::Everything => format!("-aHAXSI {tree} {SHARED}"),
            Self::Tree => format!("-aHAXS {tree} {SHARED}"),
            Self::Listed => format!(
                "-t{sparse}I --inplace --files-from=/input --from0 --no-implied-dirs \
                 --ignore-missing-args {SHARED}"
            ),
        }
    }

    /// What rsync 3.2 passes to its remote shell for the receiver's options. The letters after `e.`
    /// are the features of its protocol.
    pub(crate) fn sender_options(self) -> String {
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

pub(crate) async fn write(stream: &mut impl Stream, message: &impl Serialize) -> io::Result<()> {
    let bytes = rmp_serde::to_vec_named(message).map_err(io::Error::other)?;
    stream
        .write_u32(bytes.len().try_into().map_err(io::Error::other)?)
        .await?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(crate) async fn read<T: DeserializeOwned>(stream: &mut impl Stream) -> io::Result<T> {
    let length = stream.read_u32().await?.min(MAX_MESSAGE_BYTES);
    let mut bytes = Vec::new();
    stream.take(length.into()).read_to_end(&mut bytes).await?;
    rmp_serde::from_slice(&bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
