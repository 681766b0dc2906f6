//! What each part of `cargo xtask test` runs.

use clap::ValueEnum;

use super::programs::Program;
use super::tiers::Tier;

/// The integration tests that need root. Their manifests hide them from a plain `cargo test`, and
/// thereby from `--all-targets`.
pub const PRIVILEGED: [&str; 7] = [
    "bpf",
    "namespaces",
    "e2e",
    "vm",
    "upgrade",
    "proxies",
    "parity",
];
/// Not a test: tells users of a plain `cargo test` how to run the rest.
const HINT: &str = "hint";

/// What a plain `cargo xtask test` runs.
pub const DEFAULT: &[Suite] = &[Suite::Unit, Suite::Seeds, Suite::Packets, MAIN_SCENARIOS];
/// The only scenarios that need no server on this machine.
const MAIN_SCENARIOS: Suite = Suite::Scenarios(&[Tier::Main]);

/// A part of the test suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// What CI runs after a plain `test`: the rest of bpf and smoke; installs servers, and
    /// needs root and micromamba
    Gate,
    /// Unit and property tests, and the integration tests that belong to no other part
    Unit,
    /// Simulated clusters
    Sim,
    /// The simulator and the property tests with fresh seeds, for --minutes
    Search,
    /// BPF programs in the kernel, with single packets and between namespaces; needs root
    Bpf,
    /// The main scenario of each feature, on hosts with Docker Engines; needs root and micromamba
    Smoke,
    /// The other scenarios, sim and rustdoc; needs root
    Slow,
    /// The scenarios of smoke and slow together; needs root
    E2e,
    /// Scenarios with gigabyte transfers and kill matrices; needs root
    Heavy,
    /// BPF programs on Linux 6.1, and clusters of machines with Debian 13 and their own kernel;
    /// emulated, needs root
    Vm,
    /// An upgrade of a cluster from the last release to today's build; needs root
    Upgrade,
    /// The real Traefik and HAProxy in front of services that change; needs root and micromamba
    Proxies,
    /// The same faults on Docker's own Swarm and on orchd, which must not do worse, and generated
    /// projects on Docker Compose and on orchd; needs root
    Parity,
}

impl Part {
    /// The suites of this part, in order.
    pub fn suites(self) -> &'static [Suite] {
        match self {
            Self::Gate => &[
                Suite::Namespaces,
                Suite::OldestKernel,
                Suite::Scenarios(&[Tier::Feature]),
            ],
            Self::Unit | Self::Search => &[Suite::Unit],
            Self::Sim => &[Suite::Simulator],
            Self::Bpf => &[Suite::Packets, Suite::Namespaces, Suite::OldestKernel],
            Self::Smoke => &[Suite::Scenarios(&[Tier::Main, Tier::Feature])],
            Self::Slow => &[
                Suite::Simulator,
                Suite::Rustdoc,
                Suite::Scenarios(&[Tier::Slow]),
            ],
            Self::E2e => &[Suite::Scenarios(&[Tier::Main, Tier::Feature, Tier::Slow])],
            Self::Heavy => &[Suite::Scenarios(&[Tier::Heavy])],
            Self::Vm => &[Suite::Machines],
            Self::Upgrade => &[Suite::Upgrade],
            Self::Proxies => &[Suite::Proxies],
            Self::Parity => &[Suite::Parity, Suite::Scenarios(&[Tier::Parity])],
        }
    }
}

/// Tests that are built and run in one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    Unit,
    /// A few seeds of the simulator, in the ordinary debug build.
    Seeds,
    /// The optimised simulator with its planted bugs, which has a build of its own.
    Simulator,
    Rustdoc,
    Packets,
    Namespaces,
    /// Loads the BPF programs on Linux 6.1, whose verifier rejects some that newer ones accept.
    OldestKernel,
    Scenarios(&'static [Tier]),
    Machines,
    Upgrade,
    Proxies,
    Parity,
}

/// What a suite needs of the machine. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Needs {
    Compiler,
    /// Root, and what a lab of thin hosts needs.
    Lab,
    /// Every engine, full hosts, and installed servers such as sshd.
    Servers,
}

impl Suite {
    /// Its name in the output.
    pub fn title(self) -> &'static str {
        match self {
            Self::Unit => "unit tests",
            Self::Seeds => "ten simulator seeds",
            Self::Simulator => "simulator",
            Self::Rustdoc => "rustdoc",
            Self::Packets => "packet tests",
            Self::Namespaces => "data plane between namespaces",
            Self::OldestKernel => "BPF programs on Linux 6.1",
            Self::Scenarios(_) => "scenarios",
            Self::Machines => "emulated machines",
            Self::Upgrade => "upgrades",
            Self::Proxies => "proxies",
            Self::Parity => "comparison with Swarm",
        }
    }

    pub fn needs(self) -> Needs {
        match self {
            Self::Unit | Self::Seeds | Self::Simulator | Self::Rustdoc => Needs::Compiler,
            Self::Packets | Self::Namespaces | Self::OldestKernel | MAIN_SCENARIOS => Needs::Lab,
            Self::Scenarios(_) | Self::Machines | Self::Upgrade | Self::Proxies | Self::Parity => {
                Needs::Servers
            }
        }
    }

    /// The integration tests of the workspace's build that it names.
    pub fn targets(self) -> &'static [&'static str] {
        match self {
            Self::Unit | Self::Simulator | Self::Rustdoc => &[],
            Self::Seeds => &["sim"],
            Self::Packets | Self::OldestKernel => &["bpf"],
            Self::Namespaces => &["namespaces"],
            Self::Scenarios(_) => &["e2e"],
            Self::Machines => &["bpf", "namespaces", "vm"],
            Self::Upgrade => &["upgrade"],
            Self::Proxies => &["proxies"],
            Self::Parity => &["parity"],
        }
    }

    /// Whether a test program of the workspace's build belongs to this suite.
    pub fn has(self, program: &Program) -> bool {
        let is = |names: &[&str]| program.integration && names.contains(&program.name.as_str());
        if self == Self::Unit {
            return !(is(&PRIVILEGED) || is(Self::Seeds.targets()) || is(&[HINT]));
        }
        is(self.targets())
    }
}
