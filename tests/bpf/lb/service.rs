//! A service with tasks on this node, and TCP connections to it, segment by segment.

use std::net::Ipv4Addr;

use orch_dataplane::Targets;
use orch_ebpf_common::retry::ticket;
use orch_ebpf_common::{Backend, Be16, Flow, FlowKey, Frontend, Health, Load, Target};

use crate::frames::{FROM_CLIENT, Link, Side, fin, reset, segment, syn, syn_ack};
use crate::world::{
    CLIENT, LOCAL_IFINDEX, LOCAL_MAC, OUTSIDE, REDIRECT, VIP, VNI, World, published, vip,
};

/// The address of task 0.
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 0, 16, 0);

/// Builds a frame from one side to the other.
pub type Segment = fn(Link, Side, Side) -> Vec<u8>;
pub const DATA: Segment = |link, from, to| segment(link, from, to, b"x");
pub const RESET: Segment = |link, from, to| reset(link, from, to, 0, Some(1001));

pub struct Service {
    pub world: World,
    /// Where new connections go: to the virtual IP from a task, or else from an outside client.
    pub to: Side,
    options: Frontend,
    port: u16,
}

#[derive(Clone, Copy)]
pub struct Connection {
    pub from: Side,
    to: Side,
    pub task: u32,
}

pub fn address(task: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST.to_bits() + task)
}

fn key(task: u32) -> Backend {
    Backend {
        vni: VNI,
        address: address(task).into(),
        port: Be16::new(80),
        reserved: 0,
    }
}

pub fn flags(flags: u32) -> Frontend {
    Frontend {
        flags,
        ..Frontend::default()
    }
}

impl Service {
    pub fn new(tasks: u32) -> Self {
        Self::with(tasks, Frontend::default())
    }

    pub fn with(tasks: u32, options: Frontend) -> Self {
        let options = Frontend {
            service: 1,
            ..options
        };
        let mut service = Self {
            world: World::new(),
            to: (VIP, 80),
            options,
            port: 10_000,
        };
        service.set_tasks(0..tasks);
        service
    }

    /// Replaces the backends of the virtual IP and of the published port 80.
    pub fn set_tasks(&mut self, tasks: impl Iterator<Item = u32>) {
        let tasks: Vec<_> = tasks.map(address).collect();
        for task in &tasks {
            self.world.task(*task, LOCAL_IFINDEX, LOCAL_MAC);
            self.world.also_has(VNI, *task);
        }
        self.options.generation += 1;
        self.options.count = u32::try_from(tasks.len()).unwrap();
        for (frontend, port, table) in [
            (vip(), None, 0),
            (published(80), Some(80), Frontend::MAGLEV),
        ] {
            let backends: Vec<_> = tasks.iter().map(|task| (*task, port)).collect();
            let mut options = self.options;
            options.flags |= table;
            self.world
                .serve_with(frontend, options.generation, &backends, options);
        }
    }

    /// Sends a packet of the client, and returns the task that gets it.
    pub fn send(&mut self, connection: Connection, build: Segment) -> u32 {
        let program = match connection.to.0 {
            VIP => "task_ingress",
            _ => "uplink_ingress",
        };
        let (verdict, frame) = self
            .world
            .run(program, &build(FROM_CLIENT, connection.from, connection.to));
        assert_eq!((verdict, &frame[..6]), (REDIRECT, &LOCAL_MAC[..]));
        u32::from_be_bytes(frame[30..34].try_into().unwrap()) - FIRST.to_bits()
    }

    /// Sends a packet of the task, and returns whether it is translated for the client.
    pub fn reply(&mut self, connection: Connection, build: Segment) -> bool {
        let from = (address(connection.task), connection.to.1);
        let (_, frame) = self
            .world
            .run("task_ingress", &build(FROM_CLIENT, from, connection.from));
        frame[26..30] == connection.to.0.octets()
    }

    /// Sends a first packet from a new port.
    pub fn begin(&mut self, build: Segment) -> Connection {
        self.port += 1;
        let client = if self.to.0 == VIP { CLIENT } else { OUTSIDE };
        let mut connection = Connection {
            from: (client, self.port),
            to: self.to,
            task: 0,
        };
        connection.task = self.send(connection, build);
        connection
    }

    /// The same for a socket to which `tcp_timers` has given the short timer.
    pub fn begin_with_short_timer(&mut self, build: Segment) -> Connection {
        let ticket = ticket(&CLIENT.into(), &VIP.into());
        let port = u32::from(self.port + 1);
        self.world.set_element("CONNECTING", port, ticket);
        self.begin(build)
    }

    pub fn accept(&mut self, connection: Connection) {
        assert!(self.reply(connection, syn_ack));
        assert_eq!(self.send(connection, DATA), connection.task);
    }

    pub fn close(&mut self, connection: Connection) {
        assert!(self.reply(connection, fin));
        self.send(connection, fin);
    }

    /// Opens connections that stay open.
    pub fn hold(&mut self, count: u32) -> Vec<Connection> {
        let open = |_| {
            let connection = self.begin(syn);
            self.accept(connection);
            connection
        };
        (0..count).map(open).collect()
    }

    /// Makes short connections in a row, which the tasks in `refusing` refuse. Returns how many
    /// each task got.
    pub fn requests(&mut self, count: u32, refusing: &[u32]) -> Vec<u32> {
        let mut got = vec![0; self.options.count as usize];
        for _ in 0..count {
            let connection = self.begin(syn);
            got[connection.task as usize] += 1;
            if refusing.contains(&connection.task) {
                assert!(
                    self.reply(connection, RESET),
                    "the client is refused at once"
                );
            } else {
                self.accept(connection);
                self.close(connection);
            }
        }
        got
    }

    pub fn targets(&self) -> Targets {
        Targets::new(self.world.pins())
    }

    pub fn target(&self, task: u32) -> Target {
        self.world.get("TARGETS", key(task)).unwrap_or_default()
    }

    pub fn change_target(&mut self, task: u32, change: impl FnOnce(&mut Target)) {
        let mut target = self.target(task);
        change(&mut target);
        self.world.set("TARGETS", key(task), target);
    }

    /// Ejects a task for longer than any test takes.
    pub fn eject(&mut self, task: u32) {
        self.change_target(task, |Target { health, .. }| {
            (health.failures, health.ejections, health.until) = (3, 1, u32::MAX);
        });
    }

    /// Forgets a task's failures.
    pub fn heal(&mut self, task: u32) {
        if self.target(task).health != Health::default() {
            self.change_target(task, |target| target.health = Health::default());
        }
    }

    /// The number of open connections of each task.
    pub fn counts(&self) -> Vec<u32> {
        let count = |task| Load::at(self.target(task).load, Targets::now()).total();
        (0..self.options.count).map(count).collect()
    }

    /// Runs the daemon's correction as if `seconds` had passed.
    pub fn correct_after(&mut self, seconds: u32) {
        self.targets().correct(|| Targets::now() + seconds).unwrap();
    }

    /// Sends the SYN again as if a second had passed, and returns the task that gets it.
    pub fn retransmit(&mut self, connection: Connection) -> u32 {
        let is_own = |(key, _): &(FlowKey, Flow)| key.source_port.get() == connection.from.1;
        let (key, mut flow) = self.world.flows().into_iter().find(is_own).unwrap();
        flow.opened -= 1;
        self.world.set("OPENING", key, flow);
        self.send(connection, syn)
    }
}
