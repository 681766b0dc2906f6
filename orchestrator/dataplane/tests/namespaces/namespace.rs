//! A network namespace, and the programs and threads that run in it.

use std::fs::File;
use std::net::IpAddr;
use std::process::{Command, Output};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use xtask_base::wait::patient;

use crate::upkeep::sweep::{NETNS_DIR, PREFIX, remove_namespace};

/// A network namespace, which is removed with its last copy.
#[derive(Clone)]
pub struct Namespace(Arc<NamespaceFile>);

struct NamespaceFile(String);

impl Namespace {
    /// Makes one that is connected to nothing.
    pub fn alone(name: &str) -> Self {
        Self::new(format!("{PREFIX}{name}"))
    }

    /// Makes one with this name.
    pub fn new(name: String) -> Self {
        shell(&["ip", "netns", "add", &name]);
        let namespace = Self(Arc::new(NamespaceFile(name)));
        namespace.ip("link set lo up");
        namespace
    }

    pub fn name(&self) -> &str {
        &self.0.0
    }

    /// Its path, as the engine gives it for a container.
    pub fn file(&self) -> String {
        format!("{NETNS_DIR}/{}", self.name())
    }

    /// Runs `ip` with these arguments in the namespace, and returns the output.
    pub fn ip(&self, arguments: &str) -> String {
        let mut command = vec!["ip", "-n", self.name()];
        command.extend(arguments.split(' '));
        shell(&command)
    }

    /// Runs a program with these arguments in the namespace, and returns the output.
    pub fn shell(&self, words: &[&str]) -> String {
        let inside = format!("--net={}", self.file());
        shell(&[&["nsenter", &inside][..], words].concat())
    }

    /// Adds an address with the usual prefix length to a device. As engines do, it does not wait
    /// for the detection of duplicates.
    pub fn add_address(&self, address: IpAddr, device: &str) {
        let words = match address {
            IpAddr::V4(_) => format!("addr add {address}/24 dev {device}"),
            IpAddr::V6(_) => format!("addr add {address}/64 dev {device} nodad"),
        };
        self.ip(&words);
    }

    /// Sends echo requests from the namespace, with the arguments of `ping`. The timeout after `-W`
    /// is longer on slow machines.
    pub fn ping(&self, arguments: &str) -> Ping {
        let file = format!("--net={}", self.file());
        let mut command = Command::new("nsenter");
        command.arg(file).arg("ping");
        let mut words = arguments.split(' ');
        while let Some(word) = words.next() {
            command.arg(word);
            if word == "-W" {
                let timeout = Duration::from_secs_f64(words.next().unwrap().parse().unwrap());
                command.arg(patient(timeout).as_secs_f64().to_string());
            }
        }
        let Output { status, stdout, .. } = command.output().unwrap();
        Ping {
            answered: status.success(),
            text: String::from_utf8(stdout).unwrap(),
        }
    }

    /// Runs `work` on a thread in the namespace. Sockets made there stay there.
    pub fn run<R: Send>(&self, work: impl FnOnce() -> R + Send) -> R {
        thread::scope(|scope| {
            let inside = scope.spawn(|| {
                self.enter();
                work()
            });
            inside.join().unwrap()
        })
    }

    /// Moves the calling thread into the namespace.
    pub fn enter(&self) {
        let file = File::open(self.file()).unwrap();
        setns(file, CloneFlags::CLONE_NEWNET).unwrap();
    }
}

impl Drop for NamespaceFile {
    fn drop(&mut self) {
        remove_namespace(&self.0);
    }
}

/// The result of `ping`.
#[derive(Debug)]
pub struct Ping {
    /// Whether at least one echo came back.
    pub answered: bool,
    /// Its output.
    pub text: String,
}

/// Runs a command that must succeed, and returns its output.
pub fn shell(command: &[&str]) -> String {
    let output = Command::new(command[0])
        .args(&command[1..])
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {error}", command.join(" "));
    String::from_utf8(output.stdout).unwrap()
}
