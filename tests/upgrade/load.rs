//! Traffic while hosts are upgraded: new connections, connections that stay open, and a thousand
//! pings per second. None of it may be lost.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{CLIENT, probe};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::Stage;
use xtask_base::cmd::Background;

/// The port on which the service listens in its containers. `PUBLISHED` is its published port.
pub const PORT: u16 = 7007;
pub const PUBLISHED: u16 = 8088;
/// Connections per second of each of the eight clients: 200 in total.
const PACE: u32 = 25;
/// How many of them each client may lose in a downgrade: those of a fifth of a second.
const LOST_IN_DOWNGRADE: u64 = 5;
/// Pings an address until the standard input ends, and then prints the statistics.
const PING: &str = r#"ping -q -i 0.001 "$0" & read -r _; kill -INT $!; wait"#;

/// All running clients.
pub struct Load {
    /// The place and the target of each client.
    ways: Vec<(Place, String)>,
    new: Vec<probe::Load>,
    /// The new connections so far, and the failures among them.
    made: u64,
    lost: Vec<String>,
    kept: Vec<probe::Held>,
    ping: Background,
}

impl Load {
    /// Starts the servers in the tasks of `web`, the clients, and the pings. On every host, a task
    /// of `client` connects to the service. From outside the cluster, a client connects to the
    /// published port of every host.
    pub fn begin(stage: &Stage) -> Result<Self> {
        let place = |task: &Task| Place::container(stage.cluster.host_of(task)?, &task.container);
        let servers = stage.cluster.running("web")?;
        for task in &servers {
            probe::serve(&place(task)?, "web", PORT, &[])?;
        }
        let service = format!("tcp,{},{PORT}", stage.cluster.vip("web", "net")?);
        let mut ways = Vec::new();
        for task in stage.cluster.running("client")? {
            ways.push((place(&task)?, service.clone()));
        }
        for host in stage.cluster.hosts() {
            let published = format!("tcp,{},{PUBLISHED}", host.address());
            ways.push((Place::Namespace(CLIENT.to_owned()), published));
        }
        let mut kept = Vec::new();
        for (from, target) in &ways {
            kept.push(probe::hold(from, std::slice::from_ref(target))?);
        }
        let last = servers.last().context("the service has tasks")?;
        let address = stage.cluster.address(last, "net")?;
        let ping = ways[0].0.cmd("sh")?.args(["-c", PING, &address]);
        let ping = ping.background()?;
        let new = connect(&ways)?;
        Ok(Self {
            ways,
            new,
            made: 0,
            lost: Vec::new(),
            kept,
            ping,
        })
    }

    /// The releases copy the connection tables in a downgrade, and can lose a connection that
    /// begins meanwhile. Open connections and pings lose nothing.
    pub fn during_downgrade(&mut self, downgrade: impl FnOnce() -> Result<()>) -> Result<()> {
        self.renew_clients(0)?;
        downgrade()?;
        self.renew_clients(LOST_IN_DOWNGRADE)
    }

    /// Counts the clients' connections so far, of which `allowed` may have failed for each.
    fn renew_clients(&mut self, allowed: u64) -> Result<()> {
        let next = connect(&self.ways)?;
        self.stop_connecting(allowed);
        self.new = next;
        Ok(())
    }

    fn stop_connecting(&mut self, allowed: u64) {
        for load in self.new.drain(..) {
            match load.end_with_failures(allowed) {
                Ok(count) => self.made += count,
                Err(error) => self.lost.push(format!("{error:#}")),
            }
        }
    }

    /// Ends the traffic, and checks that everything was answered.
    pub fn end(mut self, stage: &Stage) -> Result<()> {
        self.stop_connecting(0);
        let (made, mut lost) = (self.made, self.lost);
        let kept = self.kept.into_iter().map(probe::Held::end);
        lost.extend(kept.filter_map(|held| held.err().map(|error| format!("{error:#}"))));
        let pings = self.ping.finish()?.join(" ");
        if !pings.contains(" 0% packet loss") {
            lost.push(pings.clone());
        }
        let claim = format!("nothing was lost of {made} connections and {pings}");
        stage.holds(&claim, {
            ensure!(lost.is_empty(), "{lost:#?}");
            Ok(())
        })
    }
}

fn connect(ways: &[(Place, String)]) -> Result<Vec<probe::Load>> {
    let start = |(from, to): &(Place, String)| probe::load(from, PACE, std::slice::from_ref(to));
    ways.iter().map(start).collect()
}
