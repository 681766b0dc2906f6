//! HTTP requests from the machine `client`, with the time and the result of each.
//!
//! Requests begin at a steady rate, whether earlier ones were answered or not. Otherwise one
//! request that hangs would hide what happens to those after it.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use nix::sched::{CloneFlags, setns};
use orch_lab::lab::CLIENT;
use orch_lab::lab::place::Place;
use xtask_base::wait::{self, secs};

/// HTTP requests per second that the test sends to each service through its proxy.
pub const RATE: u32 = 40;
/// A request without an answer fails after this time.
const LIMIT: Duration = secs(10);

/// A service, and the address of the proxy in front of it.
pub type Site = (&'static str, SocketAddr);

/// A request that has ended.
#[derive(Debug)]
pub struct Request {
    pub service: &'static str,
    pub began: Instant,
    pub ended: Instant,
    pub error: Option<String>,
}

/// The requests that have ended so far.
#[derive(Default)]
pub struct Load(Mutex<Vec<Request>>);

impl Load {
    /// Sends requests to all sites while `play` runs, and returns the result of `play` and the
    /// requests.
    pub fn during<T>(
        sites: &[Site],
        play: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<(T, Vec<Request>)> {
        let load = &Self::default();
        let played = thread::scope(|scope| {
            let (playing, ended) = mpsc::channel();
            let sender = scope.spawn(move || load.send(sites, &ended));
            let played = play(load);
            drop(playing);
            let sent = sender.join().unwrap_or_else(|why| resume_unwind(why));
            sent.and(played)
        })?;
        Ok((played, std::mem::take(&mut load.requests())))
    }

    /// The number of requests that have ended.
    pub fn count(&self) -> usize {
        self.requests().len()
    }

    /// Waits until this number of requests have ended.
    pub fn reach(&self, count: usize) -> Result<()> {
        wait::until("enough requests", secs(180), || {
            ensure!(self.count() >= count, "{} of {count}", self.count());
            Ok(())
        })
    }

    fn requests(&self) -> MutexGuard<'_, Vec<Request>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends requests until the channel `ended` is closed. Moves this thread to the network of
    /// `client`, which the threads of the requests inherit.
    fn send(&self, sites: &[Site], ended: &mpsc::Receiver<()>) -> Result<()> {
        let network = Place::Namespace(CLIENT.to_owned()).network()?;
        setns(File::open(network)?, CloneFlags::CLONE_NEWNET)?;
        thread::scope(|scope| {
            while ended.recv_timeout(secs(1) / RATE) == Err(RecvTimeoutError::Timeout) {
                for &site in sites {
                    scope.spawn(move || self.record(site));
                }
            }
        });
        Ok(())
    }

    fn record(&self, site: Site) {
        let began = Instant::now();
        let error = get(site).err().map(|error| error.to_string());
        let ended = Instant::now();
        self.requests().push(Request {
            service: site.0,
            began,
            ended,
            error,
        });
    }
}

/// Sends one request on a new connection. Fails unless the status of the answer is 200.
fn get((service, proxy): Site) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&proxy, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    let request = format!("GET /passwd HTTP/1.1\r\nHost: {service}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.lines().next().unwrap_or("no answer");
    ensure!(status.starts_with("HTTP/1.1 200"), "{status}");
    Ok(())
}
