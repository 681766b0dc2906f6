//! Whether the kernel's verifier accepts the programs.
//!
//! Asking it takes longer than all other checks together, and loading the programs later asks it
//! again. Its answer stays the same until the next boot or another version of orchd. So a good one
//! is remembered: in this process, and in a file for the next ones.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io, process};

use super::{Check, text};
use crate::error::Error;
use crate::programs;

/// The names of the programs that the verifier has accepted; empty until then.
static ACCEPTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// The file with these names. Its first line is [`subject`].
const FILE: &str = "accepted-programs";

/// Asks the verifier before any caller waits for its answer. Blocks meanwhile.
pub fn verify_ahead(bpf_dir: &Path, run_dir: &Path) {
    checks(bpf_dir, run_dir);
}

/// A check for each program.
pub(super) fn checks(bpf_dir: &Path, run_dir: &Path) -> Vec<Check> {
    let fix = "use a newer kernel, and report this with the kernel's version";
    let check = |name: &str, verdict: programs::Verdict| {
        let found = verdict.map(|()| "loads".to_owned()).map_err(text);
        Check::new(format!("BPF program {name}"), found, fix)
    };
    let mut accepted = ACCEPTED.lock().unwrap_or_else(PoisonError::into_inner);
    if accepted.is_empty() {
        *accepted = remembered(run_dir, &subject()).unwrap_or_default();
    }
    if !accepted.is_empty() {
        return accepted.iter().map(|name| check(name, Ok(()))).collect();
    }
    let verdicts = match verify_in(bpf_dir) {
        Ok(verdicts) => verdicts,
        Err(error) => return vec![Check::new("BPF maps", Err(text(error)), fix)],
    };
    if verdicts.values().all(Result::is_ok) {
        accepted.extend(verdicts.keys().cloned());
        if let Err(error) = remember(run_dir, &subject(), &accepted) {
            tracing::debug!(%error, "the next orchd has to ask the verifier again");
        }
    }
    let verdicts = verdicts.into_iter();
    let checks = verdicts.map(|(name, verdict)| check(&name, verdict));
    checks.collect()
}

/// The kernel and the programs to which an answer belongs.
fn subject() -> String {
    let kernel = fs::read_to_string("/proc/version").unwrap_or_default();
    format!("{:016x} {}", programs::digest(), kernel.trim())
}

fn remembered(run_dir: &Path, subject: &str) -> Option<Vec<String>> {
    let text = fs::read_to_string(run_dir.join(FILE)).ok()?;
    let names = text.strip_prefix(subject)?.strip_prefix('\n')?;
    Some(names.lines().map(str::to_owned).collect())
}

fn remember(run_dir: &Path, subject: &str, names: &[String]) -> io::Result<()> {
    let file = run_dir.join(FILE);
    // Renamed, so that no other process reads half of it.
    let new = file.with_extension(process::id().to_string());
    fs::write(&new, format!("{subject}\n{}\n", names.join("\n")))?;
    fs::rename(new, file)
}

/// Has the verifier check the programs, with separate maps in a temporary directory.
fn verify_in(bpf_dir: &Path) -> Result<BTreeMap<String, programs::Verdict>, Error> {
    let dir = bpf_dir.join(format!("doctor-{}", process::id()));
    let was_there = bpf_dir.exists();
    fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    let verdicts = programs::verify(&dir);
    fs::remove_dir_all(&dir).map_err(Error::io(format!("remove {}", dir.display())))?;
    if !was_there && let Err(error) = fs::remove_dir(bpf_dir) {
        // A data plane may have begun there meanwhile.
        tracing::debug!(%error, "the directory for BPF objects stays");
    }
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifiers_answer_is_remembered_only_for_the_same_kernel_and_programs() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(remembered(folder.path(), "a"), None);
        let names = ["connect4", "task_ingress"].map(str::to_owned);
        remember(folder.path(), "a", &names).unwrap();
        assert_eq!(remembered(folder.path(), "a").unwrap(), names);
        for other in ["b", "ab", ""] {
            assert_eq!(remembered(folder.path(), other), None, "{other:?}");
        }
    }
}
