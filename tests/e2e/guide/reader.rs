//! The tools that readers of the guide have: a folder on each machine, ssh, and `systemctl`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Kind, RUN, host};
use xtask_base::cmd::Cmd;

/// A script that starts an ssh server, which accepts the key `$0`, and that makes ssh use this key
/// and share one connection per host. It changes only files of a host of the lab.
const SSH: &str = r#"
set -e
mkdir /run/sshd
usermod --password '*' root
cat >/etc/ssh/sshd_config <<END
HostKey $0
AuthorizedKeysFile $0.pub
Subsystem sftp internal-sftp
SetEnv DOCKER_HOST=unix:///run/orchd/docker.sock
END
/usr/sbin/sshd
cat >/etc/ssh/ssh_config <<END
IdentityFile $0
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel ERROR
ControlMaster auto
ControlPath /run/ssh-%C
ControlPersist 1m
END
"#;

/// Types commands on the hosts of a lab, as a reader of the guide does.
pub struct Reader {
    hosts: Vec<Host>,
}

impl Reader {
    /// Creates the reader's folder on each machine. On thin hosts (those without systemd), also
    /// starts an ssh server and links `/run/orchd` to the folder of orchd's socket.
    pub fn new(hosts: &[Host]) -> Result<Self> {
        let reader = Self {
            hosts: hosts.to_vec(),
        };
        for place in hosts
            .iter()
            .map(|host| host.name())
            .chain([CLIENT.to_owned()])
        {
            lab::projects::enable_plugins(&reader.folder(&place)?)?;
        }
        if reader.host(CLIENT)?.kind() == Kind::Full {
            return Ok(reader);
        }
        let key = reader.host(CLIENT)?.state().join("ssh-key");
        let make = Cmd::new("ssh-keygen").words("-q -t ed25519 -f").arg(&key);
        make.args(["-N", ""]).ok()?;
        for host in hosts {
            let socket = host.socket(Daemon::Orchd);
            let run = socket.parent().context("a socket is in a folder")?;
            host.cmd("ln")?.arg("-s").arg(run).arg("/run/orchd").ok()?;
            host.cmd("sh")?.args(["-c", SSH]).arg(&key).ok()?;
        }
        Ok(reader)
    }

    /// The host with the name `place`. For `client`, the machine outside the cluster, returns the
    /// last host: in a lab of thin hosts, `client` uses the files of that host.
    fn host(&self, place: &str) -> Result<Host> {
        match place {
            CLIENT => self.hosts.last().copied().context("a lab has hosts"),
            _ => host::find(place),
        }
    }

    /// The path of the reader's folder on a machine of the lab, as seen by this test.
    pub fn folder(&self, place: &str) -> Result<PathBuf> {
        let host = self.host(place)?;
        match (host.kind(), place) {
            (Kind::Full, CLIENT) => Ok(Path::new(RUN).join(CLIENT)),
            (Kind::Full, _) => host.path("/root"),
            _ => host.path(&home(place)),
        }
    }

    /// Writes a file into the reader's folder on every machine.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        let names = self.hosts.iter().map(|host| host.name());
        for place in names.chain([CLIENT.to_owned()]) {
            let path = self.folder(&place)?.join(name);
            fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
            fs::write(path, text)?;
        }
        Ok(())
    }

    /// A command that runs a line in a shell on a machine, as if a reader had typed it there.
    pub fn shell(&self, place: &str, line: &str) -> Result<Cmd> {
        let host = self.host(place)?;
        if place == CLIENT && lab::servers::has_laptop() {
            return Ok(lab::servers::on_laptop("sh").args(["-c", line]));
        }
        if host.kind() == Kind::Full {
            let (shell, home) = match place {
                CLIENT => (host::cmd_in(CLIENT, "sh"), self.folder(CLIENT)?),
                _ => (host.cmd("sh")?, PathBuf::from("/root")),
            };
            let shell = shell.args(["-c", &format!("cd && {line}")]);
            return Ok(shell.env("HOME", home).limit(Duration::from_secs(120)));
        }
        let net = format!("--net=/run/netns/{}", lab::netns(place));
        let shell = host.cmd("nsenter")?.args([&net, "--", "sh", "-c"]);
        let home = home(place);
        let shell = shell.arg(format!("cd {home} && {line}")).env("HOME", home);
        let shell = shell.env("PATH", host::daemon_path());
        let others = ["DOCKER_HOST", "DOCKER_CONTEXT", "ORCH_HOST", "ORCH_CONTEXT"];
        let shell = others.into_iter().fold(shell, Cmd::env_remove);
        Ok(shell.limit(Duration::from_secs(120)))
    }

    /// Runs `systemctl` with these words. Thin hosts of the lab have no systemd. There, only
    /// `start`, `stop` and `restart` of `orchd` work: the test does this itself, with the options
    /// in `/etc/default/orchd`.
    pub fn systemctl(&self, place: &str, words: &str) -> Result<()> {
        let host = self.host(place)?;
        if host.kind() == Kind::Full {
            return host.cmd("systemctl")?.words(words).ok().map(drop);
        }
        let Some((verb @ ("start" | "stop" | "restart"), "orchd")) = words.split_once(' ') else {
            bail!("the lab does not support `systemctl {words}`");
        };
        if verb != "start" {
            host.end(Daemon::Orchd, "TERM")?;
        }
        if verb == "stop" {
            return Ok(());
        }
        let file = host.path("/etc/default/orchd")?;
        let text = fs::read_to_string(file).unwrap_or_default();
        let options = text.trim().strip_prefix("ORCHD_OPTS=").unwrap_or_default();
        let options = options.trim_matches('"').split_whitespace();
        let options: Vec<String> = options.map(str::to_owned).collect();
        lab::start_with(host, &options)
    }
}

/// The path of the reader's folder on the machine `place`, as seen by that machine. Only for labs
/// of thin hosts, which have no systemd.
fn home(place: &str) -> String {
    format!("/run/guide/{place}")
}
