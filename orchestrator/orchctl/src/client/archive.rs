//! The files of a container: tar archives as streams, for code that blocks.

use std::{
    io::{self, BufWriter, Read, Write},
    path::Path,
};

use anyhow::{Context as _, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{Buf as _, Bytes};
use hyper::{Response, body::Incoming};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};

use super::{Call, Client, decode, stream::next_data};
use crate::model::PathStat;

/// The files of one container.
pub struct Files<'a> {
    client: &'a Client,
    route: String,
}

impl<'a> Files<'a> {
    /// `container` is the container's path in the Engine API.
    pub fn new(client: &'a Client, container: &str) -> Self {
        let route = format!("{container}/archive");
        Self { client, route }
    }

    /// Describes a path, if it exists.
    pub async fn stat(&self, path: &Path) -> Result<Option<PathStat>> {
        match about(self.client.head(&self.route), path).response().await {
            Ok(response) => described(&response).map(Some),
            Err(error) if error.is_not_found() => Ok(None),
            // Only the answer to a GET has a message.
            Err(_) => Ok(Some(self.download(path).await?.0)),
        }
    }

    /// Describes a path, and opens its archive, which must be read outside of the runtime's thread.
    pub async fn download(&self, path: &Path) -> Result<(PathStat, impl Read + Send + use<>)> {
        let response = about(self.client.get(&self.route), path).response().await?;
        let stat = described(&response)?;
        let download = Download {
            body: response.into_body(),
            piece: Bytes::new(),
            runtime: Handle::current(),
        };
        Ok((stat, download))
    }

    /// Lets the engine unpack in `folder` the archive that `write` writes, in a thread of its own.
    pub async fn upload(
        &self,
        folder: &Path,
        for_its_user: bool,
        write: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (sender, mut pieces) = mpsc::channel(4);
        let (report, mut failure) = oneshot::channel();
        // Not a task of the runtime, which would wait at its end for a read of standard input.
        std::thread::spawn(move || {
            let mut out = BufWriter::with_capacity(64 << 10, Upload(sender.clone()));
            let written = write(&mut out).and_then(|()| Ok(out.flush()?));
            // If the request has ended first, it has the better error.
            if let (Err(error), false) = (written, sender.is_closed()) {
                drop(report.send(error));
                drop(sender.blocking_send(Err(io::ErrorKind::Interrupted.into())));
            }
        });
        let mut call = about(self.client.put(&self.route), folder);
        if for_its_user {
            call = call.query("copyUIDGID", "true");
        }
        let pieces = futures_util::stream::poll_fn(move |context| pieces.poll_recv(context));
        let call = call.query("noOverwriteDirNonDir", "true").archive(pieces);
        let sent = call.done().await;
        failure.try_recv().map_or(Ok(()), Err)?;
        Ok(sent?)
    }
}

fn about<'a>(call: Call<'a>, path: &Path) -> Call<'a> {
    call.query("path", &path.to_string_lossy())
}

fn described(response: &Response<Incoming>) -> Result<PathStat> {
    let header = response.headers().get("X-Docker-Container-Path-Stat");
    let json = header.and_then(|header| STANDARD.decode(header).ok());
    let stat = json.and_then(|json| decode(&String::from_utf8_lossy(&json)).ok());
    stat.context("the daemon's response does not describe the path")
}

struct Download {
    body: Incoming,
    piece: Bytes,
    runtime: Handle,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let next = self.runtime.block_on(next_data(&mut self.body));
            match next.map_err(io::Error::other)? {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        (&mut self.piece).reader().read(buffer)
    }
}

struct Upload(mpsc::Sender<io::Result<Bytes>>);

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
