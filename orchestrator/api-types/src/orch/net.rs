//! Responses of `/orch/net/...`.

use serde::{Deserialize, Serialize};

/// Packets dropped for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropCount {
    pub reason: String,
    pub packets: u64,
    pub meaning: String,
}

/// The maps of a host, compared with what orchd wrote into them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    pub maps: Vec<MapSummary>,
    pub differences: Vec<Difference>,
    /// Whether the differences were repaired.
    pub healed: bool,
    /// The entries of the map that was asked for.
    pub entries: Option<Vec<Entry>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapSummary {
    pub map: String,
    /// Number of entries that it must have.
    pub wanted: usize,
    /// Number of entries that it has.
    pub found: usize,
    /// Number of entries that differ.
    pub differences: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub key: String,
    pub value: String,
}

/// An entry that differs from what orchd wrote.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    pub map: String,
    /// `missing`, `unexpected` or `altered`.
    pub kind: String,
    pub key: String,
    /// The value in the map; `None` if the entry is missing.
    pub found: Option<String>,
    /// The value that must be there; `None` if there must be no entry.
    pub wanted: Option<String>,
}

/// What would happen to a packet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    pub packet: String,
    /// Assumptions of the trace.
    pub notes: Vec<String>,
    /// What each host does, one after the other.
    pub hops: Vec<Hop>,
}

/// What one host does with a packet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    pub host: String,
    /// The BPF program that sees the packet.
    pub program: String,
    /// The packet as it comes in.
    pub packet: String,
    /// What is decided, and why.
    pub steps: Vec<String>,
    /// What may happen to it.
    pub outcomes: Vec<Outcome>,
}

/// What may happen to a packet on a host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// One word, for programs.
    pub verdict: String,
    /// A sentence for users.
    pub text: String,
}

/// A line of `GET /orch/net/flows`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum FlowLine {
    Flow(Flow),
    Event(FlowEvent),
    /// Events came faster than the client read them.
    Lost {
        events: u64,
    },
    /// A kind that only a newer daemon knows.
    #[serde(other)]
    Unknown,
}

/// The first packet of a connection. The fields are those of [`Flow`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlowEvent {
    /// Nanoseconds since 1970.
    pub time: u64,
    pub network: Option<u32>,
    pub protocol: String,
    pub source: String,
    pub destination: String,
    pub backend: Option<String>,
    /// `opened`, `refused` or `dropped: REASON`.
    pub verdict: String,
    pub service: Option<String>,
    pub packets: u64,
    pub bytes: u64,
}

/// A connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flow {
    /// VNI of the network; `None` outside of all networks.
    pub network: Option<u32>,
    pub protocol: String,
    /// Address and port of the client.
    pub source: String,
    /// Address and port that the client asked for.
    pub destination: String,
    /// The backend that it was sent to.
    pub backend: Option<String>,
    /// `opening`, `established` or `closing`.
    pub verdict: String,
    /// `vip`, `published`, `ingress` or `direct`.
    pub origin: String,
    /// How its packets leave this host.
    pub exit: String,
    /// The service it is counted for.
    pub service: Option<String>,
    /// Packets from the client.
    pub packets: u64,
    pub bytes: u64,
    /// Packets of the answers.
    pub answer_packets: u64,
    pub answer_bytes: u64,
    /// Seconds since it began.
    pub age: u64,
    /// Seconds since the last packet.
    pub idle: u64,
}

/// The traffic of a host's services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// When it was read, in nanoseconds since 1970.
    pub time: u64,
    pub services: Vec<ServiceCounters>,
}

/// The traffic of a service, both directions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCounters {
    pub service: String,
    /// Current connections.
    pub live: u64,
    /// All connections so far.
    pub flows: u64,
    pub packets: u64,
    pub bytes: u64,
    /// Packets that were refused.
    pub refused: u64,
}
