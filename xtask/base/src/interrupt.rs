//! Handles Ctrl-C (SIGINT), SIGTERM and SIGHUP.
//!
//! A signal only sets a flag. [`crate::cmd`] checks the flag while it waits for a command in the
//! foreground, and [`crate::wait`] while it waits for a condition. Both return an error if the flag
//! is set, except during cleaning up. So xtask ends as after any other error, and cleans up on its
//! way.
//!
//! This module must not depend on the things that are cleaned up.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

static FLAG: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Installs handlers for SIGINT, SIGTERM and SIGHUP that only set a flag, so these signals do not
/// end the process. Waits that check the flag then fail. Cleaning up continues, even if further
/// signals arrive.
pub fn install() -> Result<()> {
    let flag = Arc::clone(FLAG.get_or_init(Arc::default));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&flag))
            .with_context(|| format!("cannot handle signal {signal}"))?;
    }
    Ok(())
}

/// Whether SIGINT, SIGTERM or SIGHUP has arrived at any time since [`install`] was called.
pub fn raised() -> bool {
    FLAG.get().is_some_and(|flag| flag.load(Ordering::Relaxed))
}

/// Returns an error if a signal such as Ctrl-C has arrived.
pub fn check() -> Result<()> {
    if raised() {
        bail!("interrupted");
    }
    Ok(())
}
