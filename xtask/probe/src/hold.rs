//! `probe hold`: keeps a conversation with each target and reports lost answers.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;

use crate::ask::{Connection, LIMIT, datagram};
use crate::target::{Protocol, Target};
use crate::{echo, stream};

/// Pause between two exchanges on a TCP connection.
const PAUSE: Duration = Duration::from_millis(50);
/// Time limit of an answer on a TCP connection. Some tests disconnect a host for several seconds
/// meanwhile, and TCP doubles its waiting time with every retransmission.
const PATIENCE: Duration = Duration::from_secs(20);

static OVER: AtomicBool = AtomicBool::new(false);

/// A conversation with one target.
enum Kept {
    /// A TCP connection with one exchange after the other.
    Connection(Box<Connection>),
    /// At most a thousand datagrams a second, each of which must be answered.
    Datagrams(SocketAddr),
    /// At most a thousand echo requests a second: each waits for the reply to the one before.
    Echoes(IpAddr),
}

impl Kept {
    fn begin(target: &Target) -> Result<Self> {
        let address = target.resolve()?;
        Ok(match target.protocol {
            Protocol::Tcp => {
                let mut connection = Connection::open(address, LIMIT)?;
                connection.exchange()?;
                connection.patience(PATIENCE)?;
                Self::Connection(Box::new(connection))
            }
            Protocol::Udp => {
                datagram(address)?;
                Self::Datagrams(address)
            }
            Protocol::Icmp => {
                echo::ask(address.ip(), LIMIT)?;
                Self::Echoes(address.ip())
            }
        })
    }

    fn keep(&mut self) -> Result<u64> {
        match self {
            Self::Connection(connection) => keep(connection),
            Self::Datagrams(address) => stream::keep(*address, &OVER),
            Self::Echoes(address) => {
                let mut count = 0;
                while !OVER.load(Ordering::Relaxed) {
                    echo::ask(*address, LIMIT)?;
                    thread::sleep(stream::PAUSE);
                    count += 1;
                }
                Ok(count)
            }
        }
    }
}

/// Prints `held` once every target has answered. When the standard input ends, prints one line for
/// each target: `ok TARGET: N answers` or `error TARGET: REASON`.
pub fn all(targets: &[Target]) -> Result<()> {
    let mut kept = targets
        .iter()
        .map(Kept::begin)
        .collect::<Result<Vec<_>>>()?;
    println!("held");
    let ended: Vec<Result<u64>> = thread::scope(|scope| {
        let running: Vec<_> = kept
            .iter_mut()
            .map(|conversation| scope.spawn(|| conversation.keep()))
            .collect();
        let input = std::io::stdin().lock().read_to_end(&mut Vec::new());
        OVER.store(true, Ordering::Relaxed);
        let joined = running.into_iter().map(|thread| thread.join());
        input.ok();
        joined
            .map(|count| count.unwrap_or_else(|_| Err(anyhow::anyhow!("the client panicked"))))
            .collect()
    });
    for (target, count) in targets.iter().zip(ended) {
        match count {
            Ok(count) => println!("ok {target}: {count} answers"),
            Err(error) => println!("error {target}: {error:#}"),
        }
    }
    Ok(())
}

/// Exchanges lines until `OVER` is set, and returns their number. Fails if an answer differs from
/// the first one, because then the server or the client's address that it sees has changed.
fn keep(connection: &mut Connection) -> Result<u64> {
    let first = connection.exchange()?;
    let mut count = 1;
    while !OVER.load(Ordering::Relaxed) {
        thread::sleep(PAUSE);
        let answer = connection.exchange()?;
        anyhow::ensure!(answer == first, "{first:?} became {answer:?}");
        count += 1;
    }
    Ok(count)
}
