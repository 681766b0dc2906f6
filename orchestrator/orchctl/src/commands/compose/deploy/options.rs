//! What the flags of a command mean for the preparation of its project.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;

use super::orphans::Handling;
use crate::args::ComposeUp;
use crate::commands::compose::images::{Build, Wishes};
use crate::commands::compose::tool::Tool;
use crate::project::Project;

/// The command that a project is prepared for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Up,
    DryRun,
    OneOff,
    /// Only its files and secrets are used.
    Restart,
}

/// The project, with what the flags override.
pub fn load(tool: &mut Tool, args: &ComposeUp) -> Result<Project> {
    let mut project = tool.load_unchecked(&args.services)?;
    tool.fill_files(&mut project)?;
    for volume in &args.volumes {
        let base = std::env::current_dir()?;
        let mut relative = None;
        if args.copies_absolute_paths {
            // After a symbolic link, the shell's `$PWD` differs from the directory's real path.
            let of_shell = std::env::var_os("PWD").map(PathBuf::from);
            let of_shell =
                of_shell.filter(|path| path.canonicalize().is_ok_and(|real| real == base));
            let mut spellings = of_shell.iter().chain([&base]);
            relative = spellings.find_map(|base| project.relative_volume(volume, base));
        }
        project.mount(
            &args.services[0],
            relative.as_ref().unwrap_or(volume),
            &base,
        )?;
    }
    for scale in &args.scale {
        project.scale(&scale.service, scale.replicas)?;
    }
    Ok(project)
}

pub fn orphan_handling(args: &ComposeUp, purpose: Purpose) -> Handling {
    match purpose {
        _ if args.remove_orphans => Handling::Remove,
        Purpose::Up | Purpose::DryRun => Handling::AsConfigured,
        Purpose::OneOff | Purpose::Restart => Handling::Keep,
    }
}

/// The services that get new anonymous volumes. Their dependencies keep theirs.
pub fn renewed_services(project: &Project, args: &ComposeUp) -> Result<BTreeSet<String>> {
    if !args.renew_anon_volumes {
        return Ok(BTreeSet::new());
    }
    project.select(&args.services, false)
}

pub fn wishes(args: &ComposeUp, purpose: Purpose) -> Wishes<'static> {
    Wishes {
        build: match (args.start.build, args.no_build) {
            (true, _) => Build::All(&[]),
            (false, true) => Build::Nothing,
            (false, false) => Build::Missing,
        },
        pull: args.start.pull,
        dry_run: purpose == Purpose::DryRun,
        is_one_off: purpose == Purpose::OneOff,
    }
}
