//! `cp`: copies files and folders out of a task or into it.

use std::{
    fs,
    io::{self, IsTerminal as _},
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::task::spawn_blocking;

use crate::commands::task;
use crate::{
    args::Cp,
    client::{Client, Files},
    copy::{self, Existing, Location, Place, Side},
    format::decimal_size,
    output,
};

/// Stands for a tar archive on standard input or output.
const STREAM: &str = "-";
/// The longest chain of symbolic links that is followed, as in Linux.
const MOST_LINKS: usize = 40;

pub async fn run(client: &Client, args: &Cp) -> Result<()> {
    let is_quiet = args.quiet || args.target == STREAM || !io::stdout().is_terminal();
    let progress = match is_quiet {
        true => ProgressBar::hidden(),
        false => ProgressBar::no_length().with_finish(ProgressFinish::AndClear),
    };
    progress.set_style(ProgressStyle::with_template("Copying - {decimal_bytes}")?);
    let open = async |task| anyhow::Ok(Files::new(client, &task::locate(client, task).await?));
    match (Side::of(&args.source), Side::of(&args.target)) {
        (Side::Local("") | Side::Task(_, ""), _) => bail!("the source path is empty"),
        (_, Side::Local("") | Side::Task(_, "")) => bail!("the target path is empty"),
        (Side::Task(task, source), Side::Local(target)) => {
            download(&open(task).await?, source, target, args, &progress).await?;
        }
        (Side::Local(source), Side::Task(task, target)) => {
            upload(&open(task).await?, source, target, args, &progress).await?;
        }
        (Side::Task(..), Side::Task(..)) => {
            bail!("copying between tasks is not supported: copy to this machine first")
        }
        (Side::Local(_), Side::Local(_)) => bail!("the source or the target must be TASK:PATH"),
    }
    progress.finish_and_clear();
    if !is_quiet {
        let size = decimal_size(progress.position());
        output::diagnostic(&format!("Successfully copied {size} to {}", args.target));
    }
    Ok(())
}

async fn download(
    files: &Files<'_>,
    source: &str,
    target: &str,
    args: &Cp,
    progress: &ProgressBar,
) -> Result<()> {
    let source = Location::in_task(source);
    let read = match args.follow_link {
        true => follow_in_task(files, source.clone()).await?.0,
        false => source.clone(),
    };
    let (stat, archive) = files.download(&read.spelled()).await?;
    let archive = progress.wrap_read(archive);
    if target == STREAM {
        return spawn_blocking(|| copy::pass_on(archive, io::stdout().lock())).await?;
    }
    let (target, existing) = follow_locally(local(target)?)?;
    let place = Place::of(&source, stat.is_folder(), &target, existing)?;
    ensure!(
        place.folder.is_dir(),
        "no such directory: {}",
        place.folder.display()
    );
    spawn_blocking(move || copy::unpack(archive, !read.means_content, &place)).await?
}

async fn upload(
    files: &Files<'_>,
    source: &str,
    target: &str,
    args: &Cp,
    progress: &ProgressBar,
) -> Result<()> {
    let (target, existing) = follow_in_task(files, Location::in_task(target)).await?;
    let progress = progress.clone();
    if source == STREAM {
        ensure!(
            existing == Existing::Folder,
            "{} must be a directory",
            args.target
        );
        let sent = files.upload(&target.path, args.archive, move |out| {
            let copied = io::copy(&mut io::stdin(), &mut progress.wrap_write(out));
            copied.map(drop).context("cannot read standard input")
        });
        return sent.await;
    }
    let source = local(source)?;
    let unreadable = || format!("cannot copy {}", source.path.display());
    let read = match args.follow_link || source.must_be_folder {
        true => fs::canonicalize(source.spelled()).with_context(unreadable)?,
        false => source.path.clone(),
    };
    let is_folder = fs::symlink_metadata(&read)
        .with_context(unreadable)?
        .is_dir();
    let Place { folder, name } = Place::of(&source, is_folder, &target, existing)?;
    if existing == Existing::Nothing {
        let has_folder = files.stat(&folder).await?.is_some();
        ensure!(
            has_folder,
            "no such directory in the task: {}",
            folder.display()
        );
    }
    let sent = files.upload(&folder, args.archive, move |out| {
        copy::pack(&read, &name, progress.wrap_write(out))
    });
    sent.await
}

fn local(text: &str) -> Result<Location> {
    let base = match Path::new(text).is_absolute() {
        true => "/".into(),
        false => std::env::current_dir().context("cannot find the current directory")?,
    };
    Ok(Location::new(&base, text))
}

/// The end of the symbolic links that begin at a local path, and the thing there.
fn follow_locally(mut location: Location) -> Result<(Location, Existing)> {
    for _ in 0..MOST_LINKS {
        let existing = match fs::symlink_metadata(&location.path) {
            Ok(found) if found.is_symlink() => {
                let link = fs::read_link(&location.path)?;
                location.path.pop();
                location.path.push(link);
                continue;
            }
            Ok(found) if found.is_dir() => Existing::Folder,
            Ok(found) if found.is_file() => Existing::File,
            Ok(_) => Existing::Special,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Existing::Nothing,
            Err(error) => bail!("cannot write {}: {error}", location.path.display()),
        };
        return Ok((location, existing));
    }
    bail!("too many symbolic links at {}", location.path.display())
}

/// The same in a task, whose engine follows all links at once.
async fn follow_in_task(files: &Files<'_>, mut location: Location) -> Result<(Location, Existing)> {
    let mut found = files.stat(&location.path).await?;
    if let Some(link) = found.take_if(|found| !found.link_target.is_empty()) {
        let end = Location::in_task(&link.link_target);
        location.means_content |= end.means_content;
        location.path = end.path;
        found = files.stat(&location.path).await?;
    }
    let existing = match found {
        None => Existing::Nothing,
        Some(found) if found.is_folder() => Existing::Folder,
        Some(found) if found.is_special() => Existing::Special,
        Some(_) => Existing::File,
    };
    Ok((location, existing))
}
