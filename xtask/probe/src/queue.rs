//! `probe queue`: servers that handle one request at a time, and clients that open a connection for
//! each request. The result shows how well a load balancer between them chooses.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::ask::LIMIT;
use crate::threads::{enter, within};
use crate::turns::percentile;

/// Arguments of `probe queue`.
#[derive(clap::Args)]
pub struct Queue {
    /// Duration in seconds
    seconds: u64,
    /// Where the clients connect to; the servers listen on the same port
    target: SocketAddr,
    /// Network namespace file of a client
    #[arg(long)]
    client: Vec<PathBuf>,
    /// A server, as MILLISECONDS,NAMESPACE: its time for a request, and its network namespace file.
    /// With 0, it closes each connection without a response
    #[arg(long)]
    server: Vec<String>,
}

impl Queue {
    pub fn run(&self) -> Result<()> {
        for server in &self.server {
            let (time, network) = server
                .split_once(',')
                .context("a server is MILLISECONDS,NAMESPACE")?;
            let time = Duration::from_millis(time.parse()?);
            let at = (Ipv4Addr::UNSPECIFIED, self.target.port());
            let listener = within(network.as_ref(), || Ok(TcpListener::bind(at)?))?;
            // The clients count the errors.
            thread::spawn(move || {
                listener
                    .incoming()
                    .flatten()
                    .for_each(|stream| _ = serve(stream, time))
            });
        }
        let end = Instant::now() + Duration::from_secs(self.seconds);
        let results = thread::scope(|scope| {
            let clients = self.client.iter();
            let clients: Vec<_> = clients
                .map(|network| scope.spawn(move || self.request_until(network, end)))
                .collect();
            let ended = clients
                .into_iter()
                .map(|client| client.join().ok().context("a client has panicked")?);
            ended.collect::<Result<Vec<_>>>()
        })?
        .concat();
        let served = || results.iter().flatten();
        let rate = served().filter(|(_, at)| *at <= end).count() as f64 / self.seconds as f64;
        let p99 = percentile(
            served().map(|(from, to)| (*to - *from).as_secs_f64() * 1e3),
            99,
        );
        let failed = 100.0 * (results.len() - served().count()) as f64 / results.len() as f64;
        println!("{rate} {p99} {failed}");
        Ok(())
    }

    /// The start and end of each request; `None` for one that failed.
    fn request_until(
        &self,
        network: &Path,
        end: Instant,
    ) -> Result<Vec<Option<(Instant, Instant)>>> {
        enter(network)?;
        let starts = std::iter::repeat_with(Instant::now).take_while(|now| *now < end);
        Ok(starts
            .map(|start| request(self.target).ok().map(|()| (start, Instant::now())))
            .collect())
    }
}

fn serve(mut stream: TcpStream, time: Duration) -> io::Result<()> {
    stream.read_exact(&mut [0])?;
    if time.is_zero() {
        return Ok(());
    }
    thread::sleep(time);
    stream.write_all(b"!")
}

/// Like HTTP/1.0: the response ends with the connection.
fn request(target: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&target, LIMIT)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(b"?")?;
    stream.read_exact(&mut [0])?;
    stream.read_to_end(&mut Vec::new()).map(drop)
}
