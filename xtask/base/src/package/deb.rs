//! The control file and the scripts of the Debian package.

use std::env;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};

use super::Programs;
use super::contents::PROGRAMS;
use crate::cmd::Cmd;
use crate::workspace;

/// Scripts that run on a host when the package is installed, upgraded or removed.
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// Writes the folder `DEBIAN`, which describes the package. The package's files are in `root`.
pub fn describe(programs: &Programs, root: &Path) -> Result<()> {
    let control = control(programs, root)?;
    let folder = root.join("DEBIAN");
    fs::create_dir(&folder)?;
    fs::write(folder.join("control"), control)?;
    let settings = "/etc/default/orchd\n/etc/fail2ban/action.d/orchd.conf\n";
    fs::write(folder.join("conffiles"), settings)?;
    for name in SCRIPTS {
        let path = workspace::root().join("packaging/debian").join(name);
        let script = folder.join(name);
        fs::copy(&path, &script).with_context(|| format!("cannot copy {}", path.display()))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// The text of the package's control file. The package recommends Docker Engine and does not depend
/// on it, so that it can also be used with an engine that was installed without a package.
fn control(programs: &Programs, root: &Path) -> Result<String> {
    let Programs { version, arch, .. } = programs;
    let mut glibc = (0, 0);
    for (name, folder) in PROGRAMS {
        glibc = glibc.max(needed_glibc(&root.join(folder).join(name))?);
    }
    let (major, minor) = glibc;
    let size = Cmd::new("du").args(["--summarize", "--block-size=1K", "--apparent-size"]);
    let size = size.arg(root).ok()?;
    let size = size.split_whitespace().next().unwrap_or_default();
    let maintainer = maintainer();
    Ok(format!(
        "Package: orchd
Version: {version}
Architecture: {arch}
Maintainer: {maintainer}
Installed-Size: {size}
Depends: libc6 (>= {major}.{minor}), libgcc-s1
Recommends: docker.io (>= 20.10) | docker-ce | moby-engine, rsync (>= 3.2), restic (>= 0.14)
Suggests: docker-compose (>= 2) | docker-compose-plugin | docker-compose-v2
Section: admin
Priority: optional
Description: container orchestrator that carries service traffic in eBPF
 Several hosts with Docker Engine become one cluster, as with Docker Swarm: the
 same commands, stack files and API.
 .
 The package has the daemon orchd, which each host runs, and its command line
 orchctl.
"
    ))
}

/// The package's maintainer as `NAME <EMAIL>`. Each part comes from `DEBFULLNAME` or `DEBEMAIL`, or
/// else from git's settings. The default is `root <root@localhost>`.
pub(super) fn maintainer() -> String {
    let stated = |variable: &str, setting: &str| {
        let git = Cmd::new("git").dir(workspace::root());
        let text = env::var(variable).or_else(|_| git.args(["config", setting]).ok());
        let text = text.ok()?.trim().to_owned();
        (!text.is_empty()).then_some(text)
    };
    let name = stated("DEBFULLNAME", "user.name");
    let email = stated("DEBEMAIL", "user.email");
    format!(
        "{} <{}>",
        name.as_deref().unwrap_or("root"),
        email.as_deref().unwrap_or("root@localhost")
    )
}

/// The oldest version of the GNU C library with which a program runs.
fn needed_glibc(program: &Path) -> Result<(u32, u32)> {
    let readelf = Cmd::new("readelf").args(["--version-info", "--wide"]);
    let text = readelf.arg(program).ok()?;
    newest_glibc(&text).with_context(|| format!("{} names no glibc", program.display()))
}

/// The newest version of the GNU C library in a list that readelf has printed.
fn newest_glibc(text: &str) -> Option<(u32, u32)> {
    let versions = text.split_whitespace().filter_map(|word| {
        let (major, minor) = word.strip_prefix("GLIBC_")?.split_once('.')?;
        // Old versions, such as 2.2.5, have a third number. It is ignored.
        let minor = minor.split('.').next()?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    });
    versions.max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::package::VERSION;

    #[test]
    fn newest_required_glibc_version_is_found_by_numeric_order() {
        let text = "
  000000: Version: 1  File: libc.so.6  Cnt: 3
  0x0010:   Name: GLIBC_2.9  Flags: none  Version: 3
  0x0020:   Name: GLIBC_2.34  Flags: none  Version: 4
  0x0030:   Name: GLIBC_2.2.5  Flags: none  Version: 2
  0x0040:   Name: GCC_3.0  Flags: none  Version: 5";
        assert_eq!(newest_glibc(text), Some((2, 34)));
        assert_eq!(newest_glibc("No version information found"), None);
    }

    #[test]
    fn upgrade_renames_the_removed_options_of_the_daemon_and_nothing_else() {
        let root = tempfile::tempdir().unwrap();
        let upgrade = || {
            let script = workspace::root().join("packaging/debian/preinst");
            let mut sh = std::process::Command::new("sh");
            let sh = sh.arg(script).arg("upgrade").env("DPKG_ROOT", root.path());
            assert!(sh.output().unwrap().status.success());
        };
        // The administrator may have deleted the file.
        upgrade();
        let file = root.path().join("etc/default/orchd");
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        let options = |name| {
            format!(
                "ORCHD_OPTS=\"--{name}-addr [::1]:1 --{name}-name=page-name --page-names \
                 --{name}-name\\\n b\"\n"
            )
        };
        fs::write(&file, options("page")).unwrap();
        for _ in 0..2 {
            upgrade();
            assert_eq!(fs::read_to_string(&file).unwrap(), options("ui"));
        }
    }

    #[test]
    fn changelog_begins_with_the_version_of_the_workspace() {
        let changelog = include_str!("../../../../packaging/debian/changelog");
        let first = format!("orchd ({VERSION}) ");
        assert!(changelog.starts_with(&first), "{changelog}");
        let news = include_str!("../../../../CHANGELOG.md");
        let latest = news.lines().find_map(|line| line.strip_prefix("## "));
        assert_eq!(latest, Some(crate::package::VERSION));
    }
}
