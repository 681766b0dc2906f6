//! Makes the archive that the kernel of an emulated machine unpacks into memory when it boots. The
//! archive contains either test programs, or only the files that are needed to continue from a
//! disk.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::arch::Arch;
use xtask_base::cmd::{Cmd, quote};
use xtask_base::setup;
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::LOADS;
use super::kernel::Kernel;

/// The first process of every emulated machine. This script mounts file systems and loads kernel
/// modules. Then it runs [`PROGRAMS`] or [`DISK`], whichever the archive contains.
const INIT: &str = include_str!("init.sh");
const PROGRAMS: &str = include_str!("programs.sh");
const DISK: &str = include_str!("disk.sh");
/// Programs of this machine that tests call. An archive with test programs contains them in
/// addition to the commands of busybox.
const CALLED: [&str; 7] = ["ip", "iptables", "nft", "nsenter", "ping", "ss", "tc"];
/// The directory from which `iptables` loads its matches and targets.
const IPTABLES_EXTENSIONS: &str = "/usr/lib/x86_64-linux-gnu/xtables";
/// Kernel modules that orchd's data plane and its tests use. An archive with test programs gets
/// their files and those of the modules that they need, unless they are built into the kernel.
const MODULES: &[&str] = &[
    "bridge",
    "cls_bpf",
    "dummy",
    "nft_chain_nat",
    "nft_compat",
    "nft_ct",
    "nft_nat",
    "sch_ingress",
    "sctp",
    "tcp_diag",
    "tun",
    "udp_diag",
    "veth",
    "vxlan",
    "wireguard",
    "xt_nat",
    "xt_tcpudp",
];
/// Kernel modules that an emulated machine needs to read its disk.
const DISK_MODULES: &[&str] = &["virtio_pci", "virtio_blk", "ext4"];
/// Folders that exist in every archive. The first process mounts file systems on some of them. The
/// others are for programs, modules and files.
const FOLDERS: [&str; 10] = [
    "bin", "dev", "disk", "files", "modules", "proc", "run", "sys", "tests", "tmp",
];

/// Makes the archive for an emulated machine that runs test programs from memory. Returns the path
/// of the archive.
pub fn of_programs(
    folder: &Path,
    kernel: &Kernel,
    tests: &[PathBuf],
    filter: &str,
) -> Result<PathBuf> {
    let uptime = if filter == LOADS { "0" } else { "120" };
    let settings = [("filter", filter.as_ref()), ("uptime", uptime.as_ref())];
    let root = begin(folder, kernel, PROGRAMS, &settings)?;
    copy(&workspace::bpf_object(), &root.join("orch-bpf.o"))?;
    let mut binaries = Vec::new();
    for program in CALLED {
        let found = setup::find(program).with_context(|| format!("no {program}"))?;
        let to = root.join("usr/bin").join(program);
        copy(&found, &to)?;
        binaries.push(to);
    }
    for extension in fs::read_dir(IPTABLES_EXTENSIONS).context(IPTABLES_EXTENSIONS)? {
        let from = extension?.path();
        copy(&from, &root.join(from.strip_prefix("/")?))?;
    }
    for test in tests {
        let to = root
            .join("tests")
            .join(test.file_name().unwrap_or_default());
        // Debug information is removed. It is nine tenths of a test program, and the machine keeps
        // the whole archive in memory.
        Cmd::new("strip").arg("-o").arg(&to).arg(test).ok()?;
        binaries.push(to);
    }
    copy_libraries(&root, &binaries)?;
    copy_modules(&root, kernel, MODULES)?;
    pack(folder, &root)
}

/// Makes the archive for an emulated machine that boots from its disk. Returns the path of the
/// archive. The machine copies `files` to its disk when it boots for the first time.
pub fn of_disk(
    folder: &Path,
    kernel: &Kernel,
    number: u8,
    files: &[(&str, String)],
) -> Result<PathBuf> {
    let root = begin(folder, kernel, DISK, &[])?;
    for (name, text) in files {
        let file = root.join("files").join(name);
        fs::create_dir_all(file.parent().context("a file is in a folder")?)?;
        fs::write(file, text)?;
    }
    copy_modules(&root, kernel, DISK_MODULES)?;
    let archive = pack(folder, &root)?;
    let own = archive.with_extension(number.to_string());
    fs::rename(archive, &own)?;
    Ok(own)
}

/// Makes and returns the folder `root` in `folder`, from which the archive is packed. It gets the
/// files that every emulated machine has. `main` is the text of the script that the machine runs
/// after booting, and `settings` become shell variables of that script.
fn begin(
    folder: &Path,
    kernel: &Kernel,
    main: &str,
    settings: &[(&str, &OsStr)],
) -> Result<PathBuf> {
    let root = folder.join("root");
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    for name in FOLDERS {
        fs::create_dir_all(root.join(name))?;
    }
    write_program(&root.join("init"), INIT)?;
    fs::write(root.join("main"), main)?;
    let settings = settings
        .iter()
        .map(|(name, value)| format!("{name}={}\n", quote(&value.to_string_lossy())));
    fs::write(root.join("settings"), settings.collect::<String>())?;
    let busybox = match kernel.arch {
        Arch::Amd64 => xtask_base::busybox::program(),
        Arch::Arm64 => super::arm::busybox(kernel),
    };
    copy(&busybox, &root.join("bin/busybox"))?;
    Ok(root)
}

/// Packs the folder `root` into the archive `initrd` in `folder`, and then removes `root`. Returns
/// the path of the archive.
fn pack(folder: &Path, root: &Path) -> Result<PathBuf> {
    let archive = folder.join("initrd");
    let script = "cd \"$0\" && find . | cpio --quiet -o -H newc | gzip -1 > \"$1\"";
    Cmd::new("sh")
        .args(["-c", script])
        .arg(root)
        .arg(&archive)
        .limit(secs(300))
        .ok()?;
    fs::remove_dir_all(root)?;
    Ok(archive)
}

/// Copies the shared libraries that these programs need to the same places below `root`.
fn copy_libraries(root: &Path, binaries: &[PathBuf]) -> Result<()> {
    let mut libraries = BTreeSet::new();
    for binary in binaries {
        let listed = Cmd::new("ldd").arg(binary).ok()?;
        let paths = listed
            .split_whitespace()
            .filter(|word| word.starts_with('/'));
        libraries.extend(paths.map(str::to_owned));
    }
    for library in libraries {
        copy(
            Path::new(&library),
            &root.join(library.trim_start_matches('/')),
        )?;
    }
    Ok(())
}

/// Copies kernel modules to the folder `modules` below `root`. The new names begin with numbers, in
/// the order in which the modules must be loaded.
fn copy_modules(root: &Path, kernel: &Kernel, modules: &[&str]) -> Result<()> {
    for (number, file) in kernel.files_of(modules)?.iter().enumerate() {
        let name = file.file_name().unwrap_or_default();
        let name = format!("{number:03}-{}", name.to_string_lossy());
        let to = root.join("modules").join(name);
        copy(file, &to)?;
        if to.extension().is_some_and(|extension| extension == "xz") {
            Cmd::new("xz").arg("--decompress").arg(to).ok()?;
        }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    if let Some(folder) = to.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::copy(from, to)
        .map(drop)
        .with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

fn write_program(to: &Path, text: &str) -> Result<()> {
    fs::write(to, text)?;
    fs::set_permissions(to, fs::Permissions::from_mode(0o755))?;
    Ok(())
}
