//! The one comparison of the versions of `orchctl` and orchd.
//!
//! Both sides make it, because the older one may not know it: orchd reads the client's
//! `User-Agent` header, and `orchctl` reads the daemon's `Server` header.

use std::fmt;

/// A version without its patch number. Programs of the same release work together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    pub major: u32,
    pub minor: u32,
}

impl Release {
    /// The release of this build.
    pub const OWN: Self = Self {
        major: number(env!("CARGO_PKG_VERSION_MAJOR")),
        minor: number(env!("CARGO_PKG_VERSION_MINOR")),
    };

    /// The release in a header such as `orchd/0.7.0 (linux)`, if that names this program.
    pub fn of_program(program: &str, header: &str) -> Option<Self> {
        let version = header.strip_prefix(program)?.strip_prefix('/')?;
        let mut numbers = version.split('.').map(str::parse);
        Some(Self {
            major: numbers.next()?.ok()?,
            minor: numbers.next()?.ok()?,
        })
    }
}

const fn number(text: &str) -> u32 {
    match u32::from_str_radix(text, 10) {
        Ok(number) => number,
        Err(_) => panic!("Cargo's versions consist of numbers"),
    }
}

impl fmt::Display for Release {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// The error for an `orchctl` and an orchd of different releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mismatch {
    orchctl: Release,
    orchd: Release,
}

impl Mismatch {
    /// `None` if both have the same release.
    pub fn between(orchctl: Release, orchd: Release) -> Option<Self> {
        (orchctl != orchd).then_some(Self { orchctl, orchd })
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { orchctl, orchd } = self;
        if orchctl < orchd {
            write!(
                out,
                "orchctl {orchctl} is older than orchd {orchd}: upgrade orchctl to {orchd}"
            )
        } else {
            write!(
                out,
                "orchd {orchd} is older than orchctl {orchctl}: upgrade the cluster with \
                 \"orchctl node add --upgrade\", or use orchctl {orchd}"
            )
        }
    }
}

impl std::error::Error for Mismatch {}

/// Whether `orchctl` may send this request only to an orchd of its own release. The path has no
/// API version and no query.
pub fn needs_same_release(method: &str, path: &str) -> bool {
    match method {
        // Compose commands begin with this read, and so stop before they build an image.
        "GET" | "HEAD" => path.starts_with("/orch/stacks/") && path.ends_with("/record"),
        // An upgrade needs these, and fail2ban sends bans from nodes that are upgraded later.
        _ => {
            let shared = ["/orch/swarm/backup", "/swarm/unlock"];
            !(shared.contains(&path)
                || path.starts_with("/nodes/")
                || path.starts_with("/orch/bans"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_side_is_named_and_patch_numbers_do_not_count() {
        let compare = |agent, server| {
            let orchctl = Release::of_program("orchctl", agent)?;
            let orchd = Release::of_program("orchd", server)?;
            Mismatch::between(orchctl, orchd).map(|mismatch| mismatch.to_string())
        };
        assert_eq!(
            compare("orchctl/0.9.0", "orchd/0.10.2 (linux)").unwrap(),
            "orchctl 0.9 is older than orchd 0.10: upgrade orchctl to 0.10"
        );
        let reverse = compare("orchctl/1.0.0", "orchd/0.7.0 (linux)").unwrap();
        assert!(reverse.starts_with("orchd 0.7 is older than orchctl 1.0: upgrade the cluster"));
        assert_eq!(compare("orchctl/0.7.3", "orchd/0.7.0 (linux)"), None);
        assert_eq!(compare("curl/8.5.0", "orchd/0.7.0 (linux)"), None);
        assert_eq!(compare("orchctl/0.7.0", "Docker/28.0.1 (linux)"), None);
    }

    #[test]
    fn only_reads_and_what_an_upgrade_needs_work_across_releases() {
        for (method, path, is_needed) in [
            ("GET", "/version", false),
            ("GET", "/orch/versions", false),
            ("GET", "/orch/stacks/shop/record", true),
            ("POST", "/orch/swarm/backup", false),
            ("POST", "/orch/swarm/backup-schedule", true),
            ("POST", "/swarm/unlock", false),
            ("POST", "/nodes/n1/update", false),
            ("DELETE", "/nodes/n1", false),
            ("POST", "/orch/bans/remove", false),
            ("POST", "/services/create", true),
            ("DELETE", "/services/web", true),
        ] {
            assert_eq!(needs_same_release(method, path), is_needed, "{path}");
        }
    }
}
