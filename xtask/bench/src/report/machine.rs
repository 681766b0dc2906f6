//! Describes the machine and the programs that a benchmark has measured. Each report has this
//! description, because figures of different machines or versions cannot be compared.

use std::fs;

use anyhow::{Context, Result, ensure};
use xtask_base::cmd::Cmd;
use xtask_base::engines::Engine;
use xtask_base::setup;
use xtask_base::workspace;

/// The machine, and the versions of the programs that were measured.
#[derive(Debug, Clone)]
pub struct Machine {
    /// The processor's model name.
    pub processor: String,
    /// Number of processors that this process may use.
    pub processors: usize,
    /// Memory in GiB.
    pub memory_gib: f64,
    /// The kernel's release.
    pub kernel: String,
    /// The first line that each program prints for `--version`.
    pub programs: Vec<String>,
    /// The measured commit; "+" after it means that the tree had uncommitted changes.
    pub commit: String,
}

impl Machine {
    /// Collects the data of this machine, the versions of the named programs, and the git commit.
    pub fn look(programs: &[&str]) -> Result<Self> {
        let processors = fs::read_to_string("/proc/cpuinfo")?;
        let memory = fs::read_to_string("/proc/meminfo")?;
        let kib: f64 = field(&memory, "MemTotal")
            .and_then(|value| value.split_whitespace().next()?.parse().ok())
            .context("/proc/meminfo has no MemTotal")?;
        Ok(Self {
            processor: field(&processors, "model name").unwrap_or("unknown").into(),
            processors: std::thread::available_parallelism()?.get(),
            memory_gib: (kib / 1024.0 / 1024.0 * 10.0).round() / 10.0,
            kernel: proc_line("sys/kernel/osrelease")?,
            programs: programs
                .iter()
                .map(|program| version(program))
                .collect::<Result<_>>()?,
            commit: commit()?,
        })
    }

    /// The description as items of a Markdown list, for the head of a report.
    pub fn markdown(&self) -> String {
        let mut text = format!(
            "- Commit {}; Linux {}; {} CPUs: {}; {} GiB\n",
            self.commit, self.kernel, self.processors, self.processor, self.memory_gib
        );
        if !self.programs.is_empty() {
            text += &format!("- {}\n", self.programs.join("; "));
        }
        text
    }

    /// The processors and the kernel's version, for a cell of a table.
    pub fn short(&self) -> String {
        let version: Vec<&str> = self.kernel.split('.').take(2).collect();
        format!(
            "{} CPUs, {}; Linux {}",
            self.processors,
            self.processor,
            version.join(".")
        )
    }
}

/// Fails if the git checkout has uncommitted changes outside of docs/benchmarks and README.md.
/// Results are worth saving only if the same code can be measured again.
pub fn require_commit() -> Result<()> {
    require_none(&changes()?)
}

/// Fails if `git status --porcelain` has listed changes.
fn require_none(changes: &str) -> Result<()> {
    let files: Vec<&str> = changes.lines().filter_map(|line| line.get(3..)).collect();
    let others = if files.len() > 3 { " and others" } else { "" };
    ensure!(
        files.is_empty(),
        "uncommitted changes in {}{others}: commit them, so that the results can be repeated, or \
         add `--pairs 1` for a quick try, which writes no file",
        files[..files.len().min(3)].join(", ")
    );
    Ok(())
}

/// The load average of the last minute, as a number of processes.
pub fn load() -> Result<f64> {
    let line = proc_line("loadavg")?;
    let first = line.split_whitespace().next().unwrap_or_default();
    first
        .parse()
        .with_context(|| format!("/proc/loadavg says {line:?}"))
}

fn proc_line(path: &str) -> Result<String> {
    let path = format!("/proc/{path}");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    Ok(text.trim().to_owned())
}

/// The value of the first `name : value` line with this name.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find_map(|(key, value)| (key.trim() == name).then_some(value.trim()))
}

fn version(program: &str) -> Result<String> {
    let file = match program {
        "dockerd" => Engine::chosen()?.program(program),
        _ => setup::find(program).with_context(|| format!("{program} is missing"))?,
    };
    let text = Cmd::new(file).arg("--version").ok()?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

fn commit() -> Result<String> {
    let commit = git("rev-parse --short HEAD")?;
    let changed = if changes()?.is_empty() { "" } else { "+" };
    Ok(format!("{}{changed}", commit.trim()))
}

/// The files with uncommitted changes, one on each line. Leaves out README.md and docs/benchmarks,
/// where earlier benchmarks have written their results, because these do not affect a measurement.
fn changes() -> Result<String> {
    git("status --porcelain -- :!docs/benchmarks :!README.md")
}

fn git(words: &str) -> Result<String> {
    Cmd::new("git").dir(workspace::root()).words(words).ok()
}

#[cfg(test)]
impl Machine {
    /// A machine for tests of reports.
    pub fn example() -> Self {
        Self {
            processor: "a CPU".to_owned(),
            processors: 2,
            memory_gib: 4.0,
            kernel: "6.1.2-amd64".to_owned(),
            programs: vec!["one 1".to_owned(), "two 2".to_owned()],
            commit: "abc".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_description_of_a_machine_cuts_the_kernel_version_to_major_and_minor() {
        let short = Machine::example().short();
        assert_eq!(short, "2 CPUs, a CPU; Linux 6.1");
    }

    #[test]
    fn uncommitted_changes_are_refused_naming_at_most_three_of_their_files() {
        let refused = |changes| require_none(changes).unwrap_err().to_string();
        let few = refused(" M xtask/src/cmd.rs\n?? new.rs\n");
        assert!(few.starts_with("uncommitted changes in xtask/src/cmd.rs, new.rs: commit"));
        let many = refused(" M a\n M b\nA  c\n D d\n");
        assert!(many.starts_with("uncommitted changes in a, b, c and others: commit"));
        assert!(require_none("").is_ok());
    }

    #[test]
    fn proc_fields_are_found_by_their_whole_name() {
        let text = "MemTotalish: 1\nMemTotal:  2048 kB\nmodel name\t: A: B\n";
        assert_eq!(field(text, "MemTotal"), Some("2048 kB"));
        assert_eq!(field(text, "model name"), Some("A: B"));
        assert_eq!(field(text, "absent"), None);
    }
}
