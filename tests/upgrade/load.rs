//! Traffic while hosts are upgraded: new connections, connections that stay open, and a thousand
//! pings per second. None of it may be lost.

use anyhow::{Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{CLIENT, probe};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::Stage;
use xtask_base::cmd::Background;

/// The port on which the service listens in its containers. `PUBLISHED` is its published port.
pub const PORT: u16 = 7007;
pub const PUBLISHED: u16 = 8088;
/// Connections per second of each client.
const PACE: u32 = 15;
/// Pings an address until the standard input ends, and then prints the statistics.
const PING: &str = r#"ping -q -i 0.001 "$0" & read -r _; kill -INT $!; wait"#;

/// All running clients.
pub struct Load {
    new: Vec<probe::Load>,
    kept: Vec<probe::Held>,
    ping: Background,
}

impl Load {
    /// Starts the servers in the tasks of `web` and `leased`, the clients, and the pings. On every
    /// host, a task of `client` connects to both services. From outside the cluster, a client
    /// connects to the published port of every host.
    pub fn begin(stage: &Stage) -> Result<Self> {
        let place = |task: &Task| Place::container(stage.cluster.host_of(task)?, &task.container);
        let mut ways = Vec::new();
        for service in ["web", "leased"] {
            for task in stage.cluster.running(service)? {
                probe::serve(&place(&task)?, service, PORT, &[])?;
            }
            let target = format!("tcp,{},{PORT}", stage.cluster.vip(service, "net")?);
            for task in stage.cluster.running("client")? {
                ways.push((place(&task)?, target.clone()));
            }
        }
        for host in stage.cluster.hosts() {
            let published = format!("tcp,{},{PUBLISHED}", host.address());
            ways.push((Place::Namespace(CLIENT.to_owned()), published));
        }
        let (mut new, mut kept) = (Vec::new(), Vec::new());
        for (from, target) in &ways {
            let targets = std::slice::from_ref(target);
            kept.push(probe::hold(from, targets)?);
            new.push(probe::load(from, PACE, targets)?);
        }
        let address = stage
            .cluster
            .address(&stage.cluster.only("leased")?, "net")?;
        let ping = ways[0].0.cmd("sh")?.args(["-c", PING, &address]);
        let ping = ping.background()?;
        Ok(Self { new, kept, ping })
    }

    /// Ends the traffic, and checks that everything was answered.
    pub fn end(self, stage: &Stage) -> Result<()> {
        let (mut made, mut lost) = (0, Vec::new());
        for load in self.new {
            match load.end() {
                Ok(count) => made += count,
                Err(error) => lost.push(format!("{error:#}")),
            }
        }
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
