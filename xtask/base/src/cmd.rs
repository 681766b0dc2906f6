//! Runs other programs with a deadline and captures their output.
//!
//! This module owns the process of a program while it runs. It must not know what the program is
//! for.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Lines, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::wait::patient;
use crate::{interrupt, search_path};

/// Time limit of a command that sets no other one.
const DEFAULT_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(4);

/// A command that can be run. It is built step by step, like a [`std::process::Command`].
#[derive(Debug)]
pub struct Cmd {
    inner: Command,
    line: String,
    limit: Duration,
    uninterruptible: bool,
}

/// Result of a command that has ended.
#[derive(Debug, Clone)]
pub struct Output {
    /// Exit status of the command; `None` if a signal ended it.
    pub code: Option<i32>,
    /// Text that the command wrote to standard output.
    pub stdout: String,
    /// Text that the command wrote to standard error.
    pub stderr: String,
    /// Time for which the command ran.
    pub took: Duration,
}

impl Output {
    /// Whether the command's exit status is 0.
    pub fn success(&self) -> bool {
        self.code == Some(0)
    }

    /// Standard output, then standard error on a new line, each without the whitespace at its end.
    /// Line breaks at the start and the end of the result are removed; spaces at its start stay.
    pub fn shown(&self) -> String {
        let both = format!("{}\n{}", self.stdout.trim_end(), self.stderr.trim_end());
        both.trim_matches('\n').to_owned()
    }
}

impl Cmd {
    /// Begins a command that runs `program`, which is a name or a path.
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        let program = program.as_ref();
        let name = Path::new(program).file_name().unwrap_or(program);
        let mut inner = Command::new(program);
        inner.env("PATH", search_path::value());
        Self {
            inner,
            line: name.to_string_lossy().into_owned(),
            limit: DEFAULT_LIMIT,
            uninterruptible: false,
        }
    }

    /// Adds one argument.
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        if !self.line.is_empty() {
            self.line.push(' ');
        }
        self.line.push_str(&quote(&arg.as_ref().to_string_lossy()));
        self.inner.arg(arg);
        self
    }

    /// Adds arguments.
    pub fn args<S: AsRef<OsStr>>(self, args: impl IntoIterator<Item = S>) -> Self {
        args.into_iter().fold(self, Self::arg)
    }

    /// Splits `line` at whitespace and adds each word as an argument. Quotes mean nothing special.
    pub fn words(self, line: &str) -> Self {
        self.args(line.split_whitespace())
    }

    /// Leaves the program and the arguments added so far out of the command line that messages
    /// show. The command still runs with them. This is for commands that enter a host, because a
    /// user on that host would not type them.
    pub fn hide(mut self) -> Self {
        self.line.clear();
        self
    }

    /// Sets a variable of the command's environment.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.inner.env(name, value);
        self
    }

    /// Removes a variable of the command's environment.
    pub fn env_remove(mut self, name: &str) -> Self {
        self.inner.env_remove(name);
        self
    }

    /// Removes all variables from the command's environment.
    pub fn env_clear(mut self) -> Self {
        self.inner.env_clear();
        self
    }

    /// Sets the folder in which the command runs.
    pub fn dir(mut self, dir: impl AsRef<std::path::Path>) -> Self {
        self.inner.current_dir(dir);
        self
    }

    /// Sets the time limit, after which the command is killed. [`patient`] makes the limit longer
    /// on slow machines. A command in the background has no limit.
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Lets the command continue after Ctrl-C. Used for commands that clean up.
    pub fn uninterruptible(mut self) -> Self {
        self.uninterruptible = true;
        self
    }

    /// The command line as a user would type it, without hidden parts.
    pub fn line(&self) -> &str {
        &self.line
    }

    /// Runs the command to its end, in its own process group. Returns an error if it cannot start,
    /// takes too long or is interrupted. An exit status other than 0 is not an error here.
    pub fn output(mut self) -> Result<Output> {
        let started = Instant::now();
        self.inner
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        let mut child = self
            .inner
            .spawn()
            .with_context(|| format!("cannot start `{}`", self.line))?;
        let stdout = drain(child.stdout.take());
        let stderr = drain(child.stderr.take());
        let ended = self.wait(&mut child, started, end_group);
        let (stdout, stderr) = (collect(stdout), collect(stderr));
        match ended {
            Ok(code) => Ok(Output {
                code,
                stdout,
                stderr,
                took: started.elapsed(),
            }),
            Err(error) => Err(error.context(format!("its output so far: {stdout}{stderr}"))),
        }
    }

    /// Runs the command and returns its standard output. An exit status other than 0 is an error.
    pub fn ok(self) -> Result<String> {
        let line = self.line.clone();
        let output = self.output()?;
        if !output.success() {
            bail!(
                "`{line}` failed ({}): {}",
                describe(output.code),
                output.shown()
            );
        }
        Ok(output.stdout)
    }

    /// Runs the command with the standard input and output of this process. Returns the exit
    /// status, or 128 if a signal ended the command. Fails if the command cannot start, takes too
    /// long or is interrupted.
    pub fn through(mut self) -> Result<i32> {
        let started = Instant::now();
        let mut child = self
            .inner
            .spawn()
            .with_context(|| format!("cannot start `{}`", self.line))?;
        Ok(self.wait(&mut child, started, end_child)?.unwrap_or(128))
    }

    /// Runs the command and calls `on_line` with each line of its standard output as soon as the
    /// line arrives. Standard error goes where that of this process goes. Returns the exit status,
    /// or 128 if a signal ended the command. The time limit and Ctrl-C kill the command and give
    /// an error.
    pub fn follow(mut self, mut on_line: impl FnMut(&str)) -> Result<i32> {
        let started = Instant::now();
        self.inner
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0);
        let mut child = self
            .inner
            .spawn()
            .with_context(|| format!("cannot start `{}`", self.line))?;
        let pipe = child.stdout.take().context("standard output is piped")?;
        let (sender, lines) = mpsc::sync_channel(64);
        thread::spawn(move || {
            let mut lines = BufReader::new(pipe).split(b'\n').map_while(Result::ok);
            lines.all(|line| {
                sender
                    .send(String::from_utf8_lossy(&line).into_owned())
                    .is_ok()
            })
        });
        loop {
            match lines.recv_timeout(POLL) {
                Ok(line) => on_line(&line),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.check_limit(&mut child, started, end_group)?;
        }
        Ok(self.wait(&mut child, started, end_group)?.unwrap_or(128))
    }

    /// Starts the command in the background, in its own process group, with pipes as standard input
    /// and output. The time limit does not apply. Dropping the returned value kills the group if
    /// the command is still running.
    pub fn background(mut self) -> Result<Background> {
        self.inner
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0);
        let mut child = self
            .inner
            .spawn()
            .with_context(|| format!("cannot start `{}`", self.line))?;
        let pipe = child.stdout.take().context("standard output is piped")?;
        Ok(Background {
            child,
            lines: BufReader::new(pipe).lines(),
        })
    }

    /// Runs the command with the standard input and output of this process. An exit status other
    /// than 0 is an error.
    pub fn through_ok(self) -> Result<()> {
        let line = self.line.clone();
        match self.through()? {
            0 => Ok(()),
            code => Err(anyhow!("`{line}` failed (exit status {code})")),
        }
    }

    fn wait(
        &self,
        child: &mut Child,
        started: Instant,
        end: fn(&mut Child) -> Result<()>,
    ) -> Result<Option<i32>> {
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status.code());
            }
            self.check_limit(child, started, end)?;
            thread::sleep(POLL);
        }
    }

    /// Kills the command and returns an error if its time limit has passed. Does the same after
    /// Ctrl-C, unless the command is uninterruptible.
    fn check_limit(
        &self,
        child: &mut Child,
        started: Instant,
        end: fn(&mut Child) -> Result<()>,
    ) -> Result<()> {
        let interrupted = interrupt::raised() && !self.uninterruptible;
        if !interrupted && started.elapsed() < patient(self.limit) {
            return Ok(());
        }
        end(child)?;
        if interrupted {
            bail!("interrupted during `{}`", self.line);
        }
        bail!(
            "`{}` took longer than {} s",
            self.line,
            patient(self.limit).as_secs()
        );
    }
}

/// A command that runs in the background. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Background {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Background {
    /// Waits without a time limit for the next line of the command's standard output. `None` means
    /// that the output has ended.
    pub fn line(&mut self) -> Result<Option<String>> {
        Ok(self.lines.next().transpose()?)
    }

    /// Closes the command's standard input and waits, without a time limit, until the command ends.
    /// Returns the lines of its output that were not read yet. The exit status is ignored.
    pub fn finish(mut self) -> Result<Vec<String>> {
        drop(self.child.stdin.take());
        let rest = self.lines.by_ref().collect::<Result<_, _>>()?;
        self.child.wait()?;
        Ok(rest)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None))
            && let Err(error) = end_group(&mut self.child)
        {
            println!("cannot stop a command in the background: {error:#}");
        }
    }
}

/// Kills a command with its whole process group. Killing only the command would not be enough,
/// because `nsenter` and `cargo` start other programs that do the work.
fn end_group(child: &mut Child) -> Result<()> {
    killpg(Pid::from_raw(child.id().try_into()?), Signal::SIGKILL)?;
    child.wait()?;
    Ok(())
}

/// Kills only the command and not its process group, because xtask itself is in the same group.
fn end_child(child: &mut Child) -> Result<()> {
    child.kill()?;
    child.wait()?;
    Ok(())
}

fn drain(pipe: Option<impl Read + Send + 'static>) -> Option<JoinHandle<Vec<u8>>> {
    pipe.map(|mut pipe| {
        thread::spawn(move || {
            let mut bytes = Vec::new();
            // A read error is ignored. The output before the error is still worth showing.
            drop(pipe.read_to_end(&mut bytes));
            bytes
        })
    })
}

fn collect(reader: Option<JoinHandle<Vec<u8>>>) -> String {
    let bytes = reader
        .and_then(|reader| reader.join().ok())
        .unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn describe(code: Option<i32>) -> String {
    code.map_or_else(
        || "ended by a signal".to_owned(),
        |code| format!("exit status {code}"),
    )
}

/// Quotes `arg` so that a shell takes it as one word.
pub fn quote(arg: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !arg.is_empty() && arg.chars().all(plain) {
        arg.to_owned()
    } else {
        format!("'{}'", arg.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_output_has_its_exit_code_and_both_streams() {
        let output = Cmd::new("sh")
            .args(["-c", "echo out; echo err >&2; exit 3"])
            .output()
            .unwrap();
        assert_eq!(output.code, Some(3));
        assert_eq!(output.shown(), "out\nerr");
    }

    #[test]
    fn hanging_command_is_killed_at_its_time_limit() {
        let slow = Cmd::new("sleep").arg("60").limit(Duration::from_millis(50));
        let error = slow.output().unwrap_err();
        assert!(format!("{error:#}").contains("took longer"), "{error:#}");
    }

    #[test]
    fn child_processes_of_a_command_are_killed_at_its_time_limit() {
        let family = Cmd::new("sh").args(["-c", "sleep 60; true"]);
        let started = Instant::now();
        family
            .limit(Duration::from_millis(50))
            .output()
            .unwrap_err();
        // `output` returns only when the pipe is closed. `sleep` would keep the pipe open for 60 s
        // if it were not killed.
        assert!(started.elapsed() < Duration::from_secs(30));
    }

    #[test]
    fn command_passes_each_line_of_its_output_to_a_callback() {
        let mut seen = Vec::new();
        let status = Cmd::new("printf")
            .arg("a\nb\n")
            .follow(|line| seen.push(line.to_owned()));
        assert_eq!(
            (status.unwrap(), seen),
            (0, vec!["a".to_owned(), "b".to_owned()])
        );
    }

    #[test]
    fn finishing_a_background_command_closes_its_input_and_returns_its_unread_lines() {
        let mut cat = Cmd::new("sh")
            .args(["-c", "echo begun; cat; echo over"])
            .background()
            .unwrap();
        assert_eq!(cat.line().unwrap().as_deref(), Some("begun"));
        assert_eq!(cat.finish().unwrap(), ["over"]);
    }

    #[test]
    fn command_line_is_quoted_for_a_shell() {
        let cmd = Cmd::new("echo").args(["a b", "it's", "plain-1.2"]);
        assert_eq!(cmd.line(), r"echo 'a b' 'it'\''s' plain-1.2");
    }
}
