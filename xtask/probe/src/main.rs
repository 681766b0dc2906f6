//! `probe`: client and server of the traffic in the lab's tests and measurements.
//!
//! It runs in the network namespaces of hosts, tasks and machines outside the cluster, so that none
//! of them needs a client library. A server answers with its name and the client's address. A
//! client prints the answers of many targets at once. The tests judge these answers: `probe` must
//! not know which ones are right.

#![allow(clippy::print_stdout, reason = "its output is its result")]

mod ask;
mod delay;
mod echo;
mod hold;
mod load;
mod queue;
mod serve;
mod stream;
mod target;
mod threads;
mod turns;
mod workloads;

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use target::Target;
use turns::{Route, What};

/// Client and server of test traffic
#[derive(Parser)]
enum Args {
    /// Answer over TCP and UDP with one line, NAME and the client's address, until killed
    Serve {
        /// Name of this server, which is part of each answer
        name: String,
        /// Port for both protocols
        port: u16,
        /// Addresses to listen on
        #[arg(default_value = "::")]
        addresses: Vec<IpAddr>,
    },
    /// Send one request to each target, all at the same time; print one line for each, in their
    /// order
    Ask {
        /// Targets of the requests, each as PROTOCOL,HOST[,PORT[,v4|v6]]
        #[arg(required = true)]
        targets: Vec<Target>,
    },
    /// Keep a conversation with each target until the standard input ends; then print one line for
    /// each
    Hold {
        /// Targets of the conversations, each as PROTOCOL,HOST[,PORT[,v4|v6]]
        #[arg(required = true)]
        targets: Vec<Target>,
    },
    /// Open connections at a steady rate until the standard input ends; then print one line for
    /// each target
    Load {
        /// Connections per second to each target
        per_second: u32,
        /// Time limit in seconds for connecting, and again for the answer
        limit: u64,
        /// Servers to connect to, each as tcp,HOST,PORT
        #[arg(required = true)]
        targets: Vec<Target>,
    },
    /// Send requests to servers that handle one at a time; print the requests per second, their
    /// 99th percentile in ms, and the percentage that failed
    Queue(queue::Queue),
    /// Relay frames between two TAP devices with a delay and losses, until killed
    Delay {
        /// Delay of both directions together, in milliseconds
        round_trip: u64,
        /// How many of 1,000 frames are lost in each direction
        loss: u32,
        /// Name of one device
        first: String,
        /// Name of the other device
        second: String,
    },
    /// Compare two routes in alternating turns; print a line `FIGURE RATIO BASELINE MEASURED` for
    /// each figure
    Compare {
        /// What to measure
        what: What,
        /// Duration in seconds, for both routes together
        seconds: u32,
        /// Route to compare with, as CLIENT,SERVER,PORT,ADDRESS:PORT: two files of network
        /// namespaces, the server's port, and where the client connects to
        baseline: Route,
        /// Route to measure, as CLIENT,SERVER,PORT,ADDRESS:PORT: two files of network namespaces,
        /// the server's port, and where the client connects to
        measured: Route,
    },
}

fn main() -> Result<()> {
    match Args::parse() {
        Args::Serve {
            name,
            port,
            addresses,
        } => serve::serve(&name, port, &addresses),
        Args::Ask { targets } => ask::all(&targets),
        Args::Hold { targets } => hold::all(&targets),
        Args::Load {
            per_second,
            limit,
            targets,
        } => load::all(&targets, per_second, Duration::from_secs(limit)),
        Args::Queue(queue) => queue.run(),
        Args::Delay {
            round_trip,
            loss,
            first,
            second,
        } => delay::relay(&first, &second, Duration::from_millis(round_trip), loss),
        Args::Compare {
            what,
            seconds,
            baseline,
            measured,
        } => turns::compare(what, seconds, &baseline, &measured),
    }
}
