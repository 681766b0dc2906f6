//! Emulated machines with Debian 13, systemd, Docker Engine and a kernel of their own. They are
//! connected to the lab's network.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use xtask_base::arch::Arch;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::package::Programs;
use xtask_base::setup;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use super::arm;
use super::disk;
use super::image;
use super::kernel::{Kernel, Release};
use crate::lab::log::{self, Expected};
use crate::lab::wiring::links;
use crate::lab::{self, CLIENT, DEFAULT_MTU, PREFIX_LEN, SWITCH, address, host, netns};

/// Time limit for steps that take seconds on a usual machine. Emulated processors are ten times
/// slower, and all emulated machines share the processors of this machine.
pub const PATIENCE: Duration = secs(900);
/// Memory of each emulated machine, in MiB.
const MEMORY: u32 = 1536;
const KERNEL_OPTIONS: &str = "net.ifnames=0 mitigations=off systemd.default_timeout_start_sec=900";
const SSH: &str = "-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR \
     -o ConnectTimeout=10 -o ServerAliveInterval=15 -o ControlMaster=auto -o ControlPersist=yes \
     -o ControlPath=/run/ssh-%C";

/// Downloads and makes everything that emulated machines need. After that, they boot without any
/// connection to the Internet.
pub fn prepare() -> Result<()> {
    setup::vm()?;
    for release in [Release::Bookworm, Release::Trixie] {
        disk::debian(&Kernel::of(release)?)?;
    }
    // Whole clusters of debug builds would be too slow.
    disk::luggage(&Programs::for_users(Arch::Amd64)?, &luggage(Arch::Amd64))
}

/// Like [`prepare`], for [`Machines::boot_arm`].
pub fn prepare_arm() -> Result<()> {
    setup::arm_vm()?;
    arm::debian(&Kernel::for_arch(Release::Trixie, Arch::Arm64)?)?;
    disk::luggage(&Programs::debug(Arch::Arm64)?, &luggage(Arch::Arm64))
}

/// The disk with orchd's package, which machines mount at `/luggage`.
fn luggage(arch: Arch) -> PathBuf {
    folder().join(format!("luggage-{arch}.ext4"))
}

fn folder() -> PathBuf {
    workspace::target().join("vm/machines")
}

/// How QEMU runs the two CPUs of a machine.
#[derive(Debug, Clone, Copy)]
pub enum Threading {
    /// In parallel, which is faster.
    Multi,
    /// In turns. Before version 8.1 (commit deba78709a), QEMU can keep the translation of code that
    /// another CPU is patching. The guest then panics with "Oops: int3". That is likely only when
    /// the kernel patches code that runs all the time.
    Single,
}

/// Emulated machines on a network of their own, to which the machine `client` also belongs. The
/// machines end when this value is dropped.
#[derive(Debug)]
pub struct Machines {
    folder: PathBuf,
    threading: Threading,
    /// In MiB.
    memory: u32,
    running: Vec<Background>,
}

impl Machines {
    /// Boots emulated machines `n1`, `n2` and so on, with the kernel of a release of Debian. They
    /// have Debian 13, and Docker Engine with the lab's images, but not orchd. The caller must be
    /// in a network namespace of its own, and must have called [`prepare`].
    pub fn boot(count: u8, release: Release) -> Result<Self> {
        Self::boot_with(count, release, Threading::Multi)
    }

    /// Like [`Self::boot`], with a choice of how the CPUs are emulated.
    pub fn boot_with(count: u8, release: Release, threading: Threading) -> Result<Self> {
        Self::boot_debian(count, release, threading, MEMORY)
    }

    /// Boots the machine `n1` with 1 GiB of memory.
    pub fn boot_small() -> Result<Self> {
        Self::boot_debian(1, Release::Trixie, Threading::Multi, 1024)
    }

    fn boot_debian(count: u8, release: Release, threading: Threading, memory: u32) -> Result<Self> {
        let kernel = Kernel::of(release)?;
        let machines = Self::boot_from(count, &kernel, disk::debian(&kernel)?, threading, memory)?;
        machines.on_all(|place| machines.import_images(place))?;
        Ok(machines)
    }

    /// Boots the ARM64 machine `n1`. Its engine has no images, and its dpkg knows no packages.
    pub fn boot_arm() -> Result<Self> {
        let kernel = Kernel::for_arch(Release::Trixie, Arch::Arm64)?;
        Self::boot_from(1, &kernel, arm::debian(&kernel)?, Threading::Multi, MEMORY)
    }

    fn boot_from(
        count: u8,
        kernel: &Kernel,
        system: PathBuf,
        threading: Threading,
        memory: u32,
    ) -> Result<Self> {
        let mut machines = Self {
            folder: folder(),
            threading,
            memory,
            running: Vec::new(),
        };
        let disks = [system, luggage(kernel.arch)];
        links::create(DEFAULT_MTU)?;
        let key = machines.key();
        if !key.exists() {
            let make = Cmd::new("ssh-keygen").words("-q -t ed25519 -f").arg(&key);
            make.args(["-N", ""]).ok()?;
        }
        for number in 1..=count {
            let files = files(
                number,
                count,
                &fs::read_to_string(key.with_extension("pub"))?,
            );
            let image = image::of_disk(&machines.folder, kernel, number, &files)?;
            machines.start(number, kernel, &image, &disks)?;
        }
        machines.on_all(|place| machines.prepare(place))?;
        Ok(machines)
    }

    /// A command that runs the shell command `line` on an emulated machine or on `client`.
    pub fn shell(&self, place: &str, line: &str) -> Cmd {
        let shell = match place {
            CLIENT => host::cmd_in(CLIENT, "sh").args(["-c", line]),
            _ => {
                let ssh = host::cmd_in(CLIENT, "ssh")
                    .words(SSH)
                    .arg("-i")
                    .arg(self.key());
                ssh.arg(format!("root@{}", address_of(place)))
                    .hide()
                    .arg(line)
            }
        };
        shell.limit(PATIENCE)
    }

    /// Repeats a shell command on a machine until the command succeeds, and returns its standard
    /// output. Fails after [`PATIENCE`], with `what` in the error.
    pub fn until(&self, what: &str, place: &str, line: &str) -> Result<String> {
        let what = format!("{what} on {place}");
        wait::until(&what, PATIENCE, || self.shell(place, line).ok())
    }

    /// Calls `work` with the name of each machine, all at the same time, and waits for all calls.
    /// If some fail, returns the error of the machine with the lowest number.
    pub fn on_all(&self, work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
        let places: Vec<String> = (1..=self.running.len()).map(|n| format!("n{n}")).collect();
        thread::scope(|scope| {
            let work = &work;
            let started: Vec<_> = places
                .iter()
                .map(|place| (place, scope.spawn(move || work(place))))
                .collect();
            let ended = started
                .into_iter()
                .map(|(place, thread)| match thread.join() {
                    Ok(result) => result.with_context(|| format!("on {place}")),
                    Err(_) => bail!("the work on {place} panicked"),
                });
            ended.collect::<Vec<_>>().into_iter().collect()
        })
    }

    /// Fails if orchd has exited or logged an error on a machine since its boot, or has no log.
    /// Allows the lines that contain one of `errors`. Every scenario ends with this.
    pub fn check_logs(&self, errors: &[&str]) -> Result<()> {
        const LOG: &str = "journalctl --sync && journalctl --boot --unit orchd --output cat";
        self.on_all(|place| {
            let log = self.shell(place, LOG).ok()?;
            let found = log::unexpected(&log, &Expected { errors, kills: 0 });
            ensure!(found.is_empty(), "orchd: {}", found.join("\n"));
            Ok(())
        })
    }

    /// Reboots all machines, and waits until systemd has started all services on them.
    pub fn reboot(&self) -> Result<()> {
        const BOOT: &str = "cat /proc/sys/kernel/random/boot_id";
        self.on_all(|place| {
            let before = self.shell(place, BOOT).ok()?;
            // The reboot also ends the connection to the machine, so the exit status of this
            // command means nothing.
            self.shell(place, "systemctl reboot").output()?;
            wait::until("the reboot", PATIENCE, || {
                ensure!(self.shell(place, BOOT).ok()? != before, "it still runs");
                Ok(())
            })?;
            self.is_up(place)
        })
    }

    fn start(
        &mut self,
        number: u8,
        kernel: &Kernel,
        image: &Path,
        disks: &[PathBuf],
    ) -> Result<()> {
        let (switch, port) = (netns(SWITCH), format!("to-n{number}"));
        for words in [
            "tuntap add dev PORT mode tap",
            "link set PORT master br0 up",
        ] {
            let words = words.replace("PORT", &port);
            Cmd::new("ip").args(["-n", &switch]).words(&words).ok()?;
        }
        let console = self.folder.join(format!("n{number}.log"));
        let accelerator = match self.threading {
            Threading::Multi => "tcg,thread=multi",
            Threading::Single => "tcg,thread=single",
        };
        let (qemu, model, serial) = match kernel.arch {
            Arch::Amd64 => ("qemu-system-x86_64", "-cpu max", "ttyS0"),
            // The CPU of Graviton2 and Ampere Altra. Emulating all features of `max` is far slower.
            Arch::Arm64 => ("qemu-system-aarch64", "-M virt -cpu neoverse-n1", "ttyAMA0"),
        };
        let mut machine = host::cmd_in(SWITCH, qemu)
            .words(model)
            .args(["-accel", accelerator])
            .words("-smp 2 -m")
            .arg(format!("{}M", self.memory))
            .words("-nodefaults -display none -serial")
            .arg(format!("file:{}", console.display()))
            .arg("-kernel")
            .arg(kernel.image())
            .arg("-initrd")
            .arg(image)
            .arg("-append")
            .arg(format!("console={serial} {KERNEL_OPTIONS}"))
            .arg("-netdev")
            .arg(format!("tap,id=net,ifname={port},script=no,downscript=no"))
            .arg("-device")
            .arg(format!(
                "virtio-net-pci,netdev=net,romfile=,mac=02:00:00:00:05:{number:02x}"
            ));
        for disk in disks {
            // The machine does not write to the disk's file, but to a temporary one. So its changes
            // survive a reboot, and are gone when the emulation ends.
            let drive = format!("file={},format=raw,if=virtio,snapshot=on", disk.display());
            machine = machine.arg("-drive").arg(drive);
        }
        self.running.push(machine.background()?);
        Ok(())
    }

    /// Waits until a machine has booted for the first time, and mounts its luggage.
    fn prepare(&self, place: &str) -> Result<()> {
        self.is_up(place)
            .with_context(|| format!("its console is {}/{place}.log", self.folder.display()))?;
        self.shell(place, "mkdir -p /luggage && mount /dev/vdb /luggage")
            .ok()
            .map(drop)
    }

    fn import_images(&self, place: &str) -> Result<()> {
        for image in &lab::IMAGES {
            let file = Path::new("/luggage").join(image.file);
            let import = image.import(Cmd::new("docker"), &file);
            self.shell(place, import.line()).ok()?;
        }
        Ok(())
    }

    fn is_up(&self, place: &str) -> Result<()> {
        self.until(
            "systemd to have started everything",
            place,
            "systemctl is-system-running --wait",
        )?;
        Ok(())
    }

    fn key(&self) -> PathBuf {
        self.folder.join("key")
    }
}

/// The IPv4 address of the machine with this name, such as `n1`.
fn address_of(place: &str) -> String {
    address(place.trim_start_matches('n').parse().unwrap_or_default())
}

/// The path and the text of each file that the machine `number`, of `count` machines, gets in
/// addition to those of Debian. `key` is the public ssh key with which root may log in.
fn files(number: u8, count: u8, key: &str) -> Vec<(&'static str, String)> {
    let others = (1..=count).map(|number| format!("{} n{number}\n", address(number)));
    let (own, gateway) = (address(number), lab::switch_address());
    vec![
        ("etc/hostname", format!("n{number}\n")),
        // Without a machine id, systemd would assume that this is the first boot, and enable every
        // service.
        (
            "etc/machine-id",
            format!("{:032x}\n", 0x2000 + u32::from(number)),
        ),
        (
            "etc/hosts",
            format!("127.0.0.1 localhost\n{}", others.collect::<String>()),
        ),
        ("etc/resolv.conf", format!("nameserver {gateway}\n")),
        (
            "etc/systemd/network/10-uplink.network",
            format!(
                "[Match]\nName=eth0\n\n[Network]\nAddress={own}/{PREFIX_LEN}\nGateway={gateway}\n"
            ),
        ),
        (
            "etc/docker/daemon.json",
            r#"{"features": {"containerd-snapshotter": true}}"#.to_owned(),
        ),
        ("root/.ssh/authorized_keys", key.to_owned()),
        // By default, systemd-networkd-wait-online gives up after two minutes. This file allows 15,
        // because an emulated machine may need more time to get online.
        (
            "etc/systemd/system/systemd-networkd-wait-online.service.d/patience.conf",
            "[Service]\nExecStart=\n\
             ExecStart=/usr/lib/systemd/systemd-networkd-wait-online --timeout=900\n"
                .to_owned(),
        ),
        // The files `.updated` in /etc and /var mark these folders as up to date with /usr. Without
        // them, systemd would rebuild caches for minutes at the first boot.
        ("etc/.updated", String::new()),
        ("var/.updated", String::new()),
    ]
}
