//! The processor architectures that orchd is built for.

use std::fmt;
use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;

use crate::cmd::Cmd;
use crate::wait::secs;

/// Processor architectures, by Debian's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Arch {
    /// Intel and AMD, 64 bits
    Amd64,
    /// ARM, 64 bits
    Arm64,
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        })
    }
}

impl Arch {
    /// The architecture that this program was built for.
    pub fn of_this_machine() -> Self {
        match cfg!(target_arch = "aarch64") {
            true => Self::Arm64,
            false => Self::Amd64,
        }
    }

    /// The name of the architecture in Rust and GNU. The names of GNU tools for another
    /// architecture begin with it.
    fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// Rust's name of the target.
    pub fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine())
    }

    /// Whether this is another architecture than that of this machine.
    pub fn is_foreign(self) -> bool {
        self != Self::of_this_machine()
    }

    /// The name of a GNU tool, such as `strip`, for this architecture.
    pub fn tool(self, name: &str) -> String {
        match self.is_foreign() {
            true => format!("{}-linux-gnu-{name}", self.machine()),
            false => name.to_owned(),
        }
    }

    /// Removes debug information from a program.
    pub fn strip(self, program: &Path) -> Result<()> {
        let strip = Cmd::new(self.tool("strip")).arg("--strip-debug");
        strip.arg(program).limit(secs(120)).ok()?;
        Ok(())
    }
}
