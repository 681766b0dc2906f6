//! What a new user has: full hosts without orchd, and `client` as a laptop that reaches them
//! through ssh: as root, or as [`USER`] if they are rented.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::VERSION;
use xtask_base::wait::secs;

use super::host::{Host, cmd_in, daemon_path};
use super::layout::{CLIENT, RUN, environment};
use super::rented::ROOT_KEY_OPTIONS;
pub use super::rented::USER;
use super::wiring::clouds;
use super::{full, projects};

/// Makes a key, and an `ssh` that runs the real one with the laptop's configuration: ssh itself
/// ignores `HOME`.
const SSH: &str = r#"set -e
    mkdir -p .ssh bin
    ssh-keygen -q -t ed25519 -N '' -f .ssh/key
    for program in ssh scp; do
        real=$(command -v $program)
        printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$real" "$PWD/.ssh/config" >bin/$program
        chmod +x bin/$program
    done"#;

/// Moves installed packages into a repository on the host, because the lab has no Internet.
const UNINSTALL: &str = r#"set -e
    mkdir -p /srv/apt && cd /srv/apt
    for name in "$@"; do
        mkdir -p tree/DEBIAN
        dpkg --listfiles $name | grep '^/..' |
            tar -c --no-recursion --ignore-failed-read -T - 2>/dev/null | tar -x -C tree
        dpkg --status $name |
            grep -E '^(Package|Version|Architecture|Maintainer|Depends|Description):' \
            >tree/DEBIAN/control
        for part in preinst postinst prerm postrm templates; do
            file=/var/lib/dpkg/info/$name.$part
            [ ! -e $file ] || cp $file tree/DEBIAN/$part
        done
        dpkg-deb -Znone --build tree $name.deb
        cat tree/DEBIAN/control >>Packages
        printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' \
            $name.deb $(stat -c %s $name.deb) "$(sha256sum $name.deb)" >>Packages
        rm -r tree
    done
    echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list
    systemctl stop docker.socket docker.service
    DEBIAN_FRONTEND=noninteractive apt-get purge --yes "$@""#;

/// The user's directory on the laptop.
pub fn home() -> PathBuf {
    Path::new(RUN).join(CLIENT)
}

/// Whether [`set_up_laptop`] was called for this lab.
pub fn has_laptop() -> bool {
    home().join(".ssh/config").exists()
}

/// Gives the laptop orchd's package, Docker Compose, and a key for `root@n1` and the other hosts.
/// The lab needs full hosts, usually with `engines_only`.
pub fn set_up_laptop(hosts: &[Host]) -> Result<()> {
    let home = home();
    projects::enable_plugins(&home)?;
    Cmd::new("sh").args(["-c", SSH]).dir(&home).ok()?;
    let mut config = vec![format!(
        "IdentityFile {0}/.ssh/key\nUserKnownHostsFile {0}/.ssh/known_hosts\n\
         IdentitiesOnly yes\nStrictHostKeyChecking accept-new\nLogLevel ERROR\n",
        home.display()
    )];
    for host in hosts {
        let address = if environment().anchor {
            clouds::reserved_address(host.number())
        } else {
            host.address()
        };
        config.push(format!("Host {}\nHostName {address}\n", host.name()));
        authorize(*host, &fs::read_to_string(home.join(".ssh/key.pub"))?)?;
    }
    fs::write(home.join(".ssh/config"), config.concat())?;
    let package = format!("orchd_{VERSION}_{}.deb", Arch::of_this_machine());
    Ok(symlink(full::package_file(), home.join(package))?)
}

fn authorize(host: Host, key: &str) -> Result<()> {
    let write = |home: &str, line: &str| -> Result<()> {
        let directory = host.path(home)?.join(".ssh");
        fs::create_dir_all(&directory)?;
        Ok(fs::write(directory.join("authorized_keys"), line)?)
    };
    if !environment().rented {
        return write("/root", key);
    }
    write("/root", &format!("{ROOT_KEY_OPTIONS} {key}"))?;
    let home = format!("/home/{USER}");
    write(&home, key)?;
    host.cmd("chown")?.args(["-R", USER, &home]).ok().map(drop)
}

/// The user who may log in to the hosts of this lab.
pub fn login() -> &'static str {
    if environment().rented { USER } else { "root" }
}

/// Gives root on a host the laptop's key, so that it can log in to the other hosts.
pub fn share_key(host: Host) -> Result<()> {
    let directory = host.path("/root/.ssh")?;
    fs::copy(home().join(".ssh/key"), directory.join("id_ed25519"))?;
    Ok(fs::write(
        directory.join("config"),
        "StrictHostKeyChecking accept-new\n",
    )?)
}

/// Removes Docker Engine and its CLI, rsync and restic from a full host. apt can install them again
/// after an update of its lists. The engine's images stay.
pub fn empty(host: Host) -> Result<()> {
    let script = host.cmd("sh")?.args(["-c", UNINSTALL, "sh"]);
    script
        .words("docker.io docker-cli rsync restic")
        .limit(secs(300))
        .ok()
        .map(drop)
}

/// A program on the laptop, in the user's directory.
pub fn on_laptop(program: &str) -> Cmd {
    let home = home();
    cmd_in(CLIENT, program)
        .env_clear()
        .env("PATH", format!("{}/bin:{}", home.display(), daemon_path()))
        .env("HOME", &home)
        .env("XDG_RUNTIME_DIR", &home)
        .dir(home)
        .limit(secs(600))
}
