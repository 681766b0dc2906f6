//! What leaves the program: stdout for results, stderr for everything about the run itself.
//! Writes report errors instead of panicking, so a closed pipe ends the program quietly.

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal as _, Write},
    sync::Mutex,
    sync::atomic::{AtomicBool, Ordering},
};

use anstream::{AutoStream, ColorChoice};
use orch_api_types::text::printable;

use crate::advice;
use crate::format::{Tone, paint_table};

/// Whether `--debug` was typed.
static IS_DEBUGGING: AtomicBool = AtomicBool::new(false);

/// Whether stdout belongs to a process in a task.
static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// Sends the command's own output to stderr from now on.
pub fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Undoes [`reserve_stdout`].
pub fn release_stdout() {
    IS_STDOUT_RESERVED.store(false, Ordering::Relaxed);
}

/// Switches the output of [`debug`] on or off.
pub fn set_debugging(wanted: bool) {
    IS_DEBUGGING.store(wanted, Ordering::Relaxed);
}

/// Writes a line to stderr, if `--debug` was typed.
pub fn debug(text: &str) {
    if IS_DEBUGGING.load(Ordering::Relaxed) {
        diagnostic(&format!("debug: {text}"));
    }
}

/// Writes `text` to stdout as it is.
pub fn print(text: &str) -> io::Result<()> {
    if IS_STDOUT_RESERVED.load(Ordering::Relaxed) {
        return io::stderr().lock().write_all(text.as_bytes());
    }
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Writes text that may quote containers or engines to stdout, with control characters escaped.
pub fn report(text: &str) -> io::Result<()> {
    print(&printable(&advice::complete(text)))
}

/// Writes `text` and a newline to stdout.
pub fn line(text: &str) -> io::Result<()> {
    print(&format!("{text}\n"))
}

/// Writes `text` and a newline to stderr. A closed stderr is not worth failing for.
pub fn diagnostic(text: &str) {
    let text = printable(&advice::complete(text));
    writeln!(io::stderr().lock(), "{text}").unwrap_or_default();
}

/// Writes a warning to stderr, unless this process has done so before.
pub fn warn_once(text: &str) {
    static SHOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if SHOWN
        .lock()
        .is_ok_and(|mut shown| shown.insert(text.to_owned()))
    {
        diagnostic(&format!("Warning: {text}"));
    }
}

/// Whether stdout is a terminal that lines can be redrawn on.
pub fn is_live() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Writes a list to stdout, with its states in colours if stdout shows colours.
pub fn list(text: &str) -> io::Result<()> {
    match AutoStream::choice(&io::stdout()) {
        ColorChoice::Never => print(text),
        ColorChoice::Auto | ColorChoice::AlwaysAnsi | ColorChoice::Always => {
            print(&paint_table(text))
        }
    }
}

/// The text in its colour, if stdout shows colours: a terminal does, unless `NO_COLOR` is set or
/// it is a dumb one.
pub fn painted(text: &str, tone: Tone) -> String {
    let text = printable(text);
    if AutoStream::choice(&io::stdout()) == ColorChoice::Never {
        return text;
    }
    tone.paint(&text)
}
