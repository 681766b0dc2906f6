//! Runs work on a container's files in a mount namespace of its own.
//!
//! Root reads a tree in which a container may replace any directory by a symbolic link. The tree is
//! therefore mounted with `nosymfollow`, so that the kernel follows none. rsync also talks to
//! another node: it sees no other data of the host, no other process and no network.
//!
//! A namespace belongs to a thread, which ends with the work. The kernel then signals the program,
//! also when orchd dies.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orch_content::unpack::RECORD;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::oneshot;

use super::layout::{DATA, MARKER};
use crate::options::Options;
use crate::priority::{HELPERS_CGROUP, demotion};

/// Where an isolated program finds the copy.
pub(super) const VOLUME: &str = "/volume";
/// Since Linux 5.10; nix has no name for it.
const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(1 << 8);
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// What a program needs of the host.
const SYSTEM: [&str; 7] = [
    "usr",
    "bin",
    "sbin",
    "lib",
    "lib64",
    "etc/ld.so.cache",
    "dev/null",
];
/// Opens the read ends of the program's own output, so that SIGPIPE cannot cut its cleanup short.
const HOLD_PIPES: &str = "3</proc/self/fd/1 4</proc/self/fd/2";
/// Kills its parent `$1` when its input has been closed for `$2` seconds. It dies with that parent,
/// so the process ID cannot be another's. A long `sleep` would stay, and hold the sandbox's mounts.
const WATCHDOG: &str = "setpriv --pdeathsig KILL sh -c '[ $PPID = $1 ] || exit; read line; left=$2
    while [ $left -gt 0 ]; do sleep 1; left=$((left - 1)); done; kill -KILL $1' watchdog";
/// Bytes of a program's messages that are kept.
const MAX_MESSAGES: u64 = 64 << 10;

/// A copy of a volume, as a sandbox shows it.
#[derive(Debug, Clone)]
pub(super) enum View {
    /// Its data, read-only, with the files that describe it.
    Read(PathBuf),
    /// Its whole directory.
    Write(PathBuf),
}

pub(super) struct Sandbox {
    /// An empty directory of the host, on which the sandbox is mounted.
    root: PathBuf,
    view: Option<View>,
    is_isolated: bool,
    grace_period: Option<Duration>,
    host_name: Option<String>,
}

/// A program that is stopped when this is dropped.
pub(super) struct Program {
    pub child: Child,
    stop_signal: Signal,
    /// The input of the [`WATCHDOG`].
    watchdog: Option<ChildStdin>,
    _thread: mpsc::Sender<()>,
}

impl Program {
    /// Stops the program, and waits for its end. Not even SIGKILL ends one whose disk hangs.
    pub(super) async fn stop(mut self, limit: Duration) {
        self.signal();
        drop(tokio::time::timeout(limit, self.child.wait()).await);
    }

    fn signal(&mut self) {
        drop(self.watchdog.take());
        if let Some(pid) = self.child.id().and_then(|id| id.try_into().ok()) {
            kill(Pid::from_raw(pid), self.stop_signal).unwrap_or_default();
        }
    }
}

impl Drop for Program {
    /// A program that has only just started has not asked the kernel for its signal yet.
    fn drop(&mut self) {
        self.signal();
    }
}

impl Sandbox {
    /// A sandbox that also has the host's files and its network. The copy is the working directory.
    pub(super) fn open(options: &Options, view: Option<View>) -> Self {
        Self {
            root: options.run_dir.join("sandbox"),
            view,
            is_isolated: false,
            grace_period: None,
            host_name: None,
        }
    }

    /// A sandbox with only the host's programs, and the copy at [`VOLUME`].
    pub(super) fn isolated(options: &Options, view: View) -> Self {
        Self {
            is_isolated: true,
            ..Self::open(options, Some(view))
        }
    }

    /// Makes the program get SIGINT when it is stopped, and SIGKILL only after this time. The
    /// [`WATCHDOG`] sends that even if orchd is gone.
    pub(super) fn with_grace_period(self, period: Duration) -> Self {
        Self {
            grace_period: Some(period),
            ..self
        }
    }

    /// Makes the program see another host name.
    pub(super) fn with_host_name(self, name: String) -> Self {
        Self {
            host_name: Some(name),
            ..self
        }
    }

    fn stop_signal(&self) -> Signal {
        match self.grace_period {
            Some(_) => Signal::SIGINT,
            None => Signal::SIGKILL,
        }
    }

    /// The command for a program with an empty environment.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", self.stop_signal().as_str(), "--no-new-privs"]);
        if self.is_isolated {
            command.args(["unshare", "--net", "--pid", "--kill-child", "--mount-proc"]);
        }
        let demote = demotion();
        let script = match self.grace_period.map(|period| period.as_secs()) {
            Some(seconds) => format!(
                r#"{demote}; exec 5<&0 </dev/null
                {WATCHDOG} $$ {seconds} <&5 >/dev/null 2>&1 &
                exec "$@" 5<&- {HOLD_PIPES}"#
            ),
            None => format!(r#"{demote}; exec "$@""#),
        };
        command.args(["sh", "-c", &script, "sh", program]);
        command.env_clear().env("PATH", PATH);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        command
    }

    /// Starts a command of this sandbox. `input` becomes the file `/input` of an isolated one.
    pub(super) async fn spawn(self, mut command: Command, input: Vec<u8>) -> io::Result<Program> {
        let (runtime, (keep, kept)) = (tokio::runtime::Handle::current(), mpsc::channel::<()>());
        let ((sender, spawned), stop_signal) = (oneshot::channel(), self.stop_signal());
        let has_watchdog = self.grace_period.is_some();
        if has_watchdog {
            command.stdin(Stdio::piped());
        }
        std::thread::Builder::new()
            .name("sandbox".to_owned())
            .spawn(move || {
                let _entered = runtime.enter();
                let entered = self.enter().and_then(|()| match self.is_isolated {
                    true => fs::write("/input", input),
                    false => Ok(()),
                });
                let child = entered.and_then(|()| command.spawn());
                // The command holds the program's ends of its sockets.
                drop((command, sender.send(child)));
                kept.recv().unwrap_or_default();
            })?;
        let mut child = spawned.await.map_err(io::Error::other)??;
        Ok(Program {
            watchdog: if has_watchdog {
                child.stdin.take()
            } else {
                None
            },
            child,
            stop_signal,
            _thread: keep,
        })
    }

    /// Calls `work` in this sandbox, with the path of the copy's data.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        std::thread::Builder::new()
            .name("sandbox".to_owned())
            .spawn(move || {
                drop(sender.send(self.enter().and_then(|()| work(Path::new(DATA)))));
            })?;
        result.await.map_err(io::Error::other)?
    }

    /// Changes the host name, the mounts, the root and the working directory of this thread only.
    fn enter(&self) -> io::Result<()> {
        if let Some(name) = &self.host_name {
            unshare(CloneFlags::CLONE_NEWUTS)?;
            nix::unistd::sethostname(name)?;
        }
        let Some(view) = &self.view else {
            return Ok(());
        };
        let (root, volume) = (&self.root, self.root.join("volume"));
        fs::create_dir_all(root)?;
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_FS)?;
        change_mount(Path::new("/"), MsFlags::MS_REC | MsFlags::MS_SLAVE)?;
        mount(
            Some("sandbox"),
            root,
            Some("tmpfs"),
            MsFlags::empty(),
            Some("mode=700"),
        )?;
        let confined = MS_NOSYMFOLLOW | MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
        match view {
            View::Write(copy) => bind(copy, &volume, confined)?,
            View::Read(copy) => {
                bind(
                    &copy.join(DATA),
                    &volume.join(DATA),
                    confined | MsFlags::MS_RDONLY,
                )?;
                for name in [MARKER, RECORD]
                    .into_iter()
                    .filter(|of| copy.join(of).exists())
                {
                    fs::copy(copy.join(name), volume.join(name))?;
                }
                fs::set_permissions(&volume, fs::metadata(root)?.permissions())?;
            }
        }
        nix::unistd::chdir(&volume)?;
        if self.is_isolated {
            SYSTEM.iter().try_for_each(|path| share(path, root))?;
            // It lists and takes only the processes of the writer's PID namespace.
            let cgroup = root.join(HELPERS_CGROUP.trim_start_matches('/'));
            bind(Path::new(HELPERS_CGROUP), &cgroup, MsFlags::empty()).unwrap_or_default();
            fs::create_dir(root.join("proc"))?;
            nix::unistd::chroot(root)?;
        }
        Ok(())
    }
}

/// Shows a path of the host below `root`, read-only.
fn share(path: &str, root: &Path) -> io::Result<()> {
    let source = Path::new("/").join(path);
    match source.exists() {
        true => bind(&source, &root.join(path), MsFlags::MS_RDONLY),
        false => Ok(()),
    }
}

/// Leaves out the mounts below `source`.
fn bind(source: &Path, target: &Path, flags: MsFlags) -> io::Result<()> {
    if fs::metadata(source)?.is_dir() {
        fs::create_dir_all(target)?;
    } else {
        fs::create_dir_all(target.with_file_name(""))?;
        fs::File::create(target)?;
    }
    mount(
        Some(source),
        target,
        None::<&str>,
        MsFlags::MS_BIND,
        None::<&str>,
    )?;
    change_mount(target, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flags)
}

fn change_mount(target: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(mount(
        None::<&str>,
        target,
        None::<&str>,
        flags,
        None::<&str>,
    )?)
}

/// Fails unless the host has a program.
pub(super) fn require(program: &str) -> io::Result<()> {
    let mut directories = PATH.split(':').map(Path::new);
    match directories.any(|directory| directory.join(program).exists()) {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "{program} is not installed on {}: install the package {program}",
            crate::host::name()
        ))),
    }
}

/// Reads a program's messages to their end, and returns the first ones.
pub(super) async fn messages(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut first = Vec::new();
    if let Some(mut stream) = stream {
        // An error ends the messages, and the exit code tells the rest.
        drop(
            (&mut stream)
                .take(MAX_MESSAGES)
                .read_to_end(&mut first)
                .await,
        );
        drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
    }
    String::from_utf8_lossy(&first).into_owned()
}

/// The first lines of messages, as one short line.
pub(super) fn summary(messages: &str) -> String {
    const LINES: usize = 3;
    const CHARACTERS: usize = 600;
    let lines = messages
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let text = Vec::from_iter(lines.take(LINES)).join("; ");
    text.chars()
        .filter(|c| !c.is_control())
        .take(CHARACTERS)
        .collect()
}
