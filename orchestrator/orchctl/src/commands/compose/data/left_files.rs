//! Names what a one-off command has written to the directories of its service. That stays on the
//! cluster, where Docker Compose would have left it in the local directory.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;
use orch_content::manifest::{Comparison, Manifest, path_of};

use super::files::summary;
use crate::client::{Client, segment};
use crate::model::Task;
use crate::project::one_off::GivenDirectory;
use crate::{advice, output};

/// Above this number of files, the command fetches their top directories.
const MAX_FETCHED: usize = 10;

/// Says what was written to a directory since the `task` of a `service` was created.
pub async fn name(
    client: &Client,
    (project, service): (&str, &str),
    task: &Task,
    directory: &GivenDirectory,
) -> Result<()> {
    let since: Timestamp = task.created_at.parse()?;
    let since = format!("{}.{:09}", since.as_second(), since.subsec_nanosecond());
    let call = client.post_orch(&format!("/stacks/{}/comparison", segment(project)));
    let call = call
        .query("volume", &directory.volume)
        .query("since", &since);
    let found: Comparison = call.body(&Manifest::default())?.json().await?;
    if let Some(text) = describe(service, directory, &found.written) {
        output::warn_once(&text);
    }
    Ok(())
}

fn describe(service: &str, directory: &GivenDirectory, keys: &BTreeSet<String>) -> Option<String> {
    let written = keys.iter().map(|key| path_of(key));
    let inside =
        written.filter_map(|path| Some(path.strip_prefix(&directory.subpath).ok()?.into()));
    let mut files: BTreeSet<Box<Path>> = inside.collect();
    let quoted = |path: &Path| advice::quote(&path.to_string_lossy());
    let (local, target) = (shown(&directory.path), quoted(&directory.target));
    let word = advice::quote(&local);
    let run = |program: &str| {
        let service = advice::quote(service);
        advice::compose(&format!(
            "run --rm -T --no-deps --entrypoint {program} {service}"
        ))
    };
    let (names, fetch) = if files.contains(Path::new("")) {
        let copy = advice::quote(&format!("{local}.new"));
        let fetch = format!("{} {target} >{copy} && mv {copy} {word}", run("cat"));
        (local.clone(), fetch)
    } else {
        let paths = files
            .iter()
            .map(|file| format!("{local}/{}", file.display()));
        let names = summary(&Vec::from_iter(paths))?;
        if files.len() > MAX_FETCHED {
            let tops = files.iter().filter_map(|file| file.iter().next());
            files = tops.map(|top| Path::new(top).into()).collect();
        }
        let members = files.iter().map(|file| quoted(&Path::new(".").join(file)));
        let members = match keys.len() < Comparison::MAX_WRITTEN {
            true => Vec::from_iter(members).join(" "),
            false => ".".to_owned(),
        };
        let pack = format!("{} -cf - -C {target} {members}", run("tar"));
        // Other tasks write there too, so the local files must stay, which `-k` ensures.
        (
            names,
            format!("mkdir -p {word} && {pack} | tar -xkf - -C {word}"),
        )
    };
    Some(format!(
        "what was written to {names} is in the volume {} on the cluster, and not here. It stays \
         there until a task deletes it, also if you rename your copy. To fetch it:\n  {fetch}",
        directory.volume
    ))
}

/// A local path, relative to the working directory if it is inside that.
pub fn shown(path: &Path) -> String {
    let base = std::env::current_dir().unwrap_or_default();
    match path.strip_prefix(base) {
        Ok(rest) if rest.as_os_str().is_empty() => ".".to_owned(),
        Ok(rest) if rest.is_relative() => Path::new(".").join(rest).display().to_string(),
        Ok(_) | Err(_) => path.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::one_off::Sharing;

    #[test]
    fn command_fetches_what_was_written_through_the_mount() {
        let fetch = |subpath: &str, keys: &[&str]| {
            let directory = GivenDirectory {
                path: "/p/my conf".into(),
                target: "/conf".into(),
                volume: "v".to_owned(),
                subpath: subpath.into(),
                sharing: Sharing::Data,
            };
            let keys = keys.iter().map(ToString::to_string).collect();
            describe("app", &directory, &keys).unwrap_or_default()
        };
        let of_directory = "app -cf - -C /conf ./-a | tar -xkf - -C '/p/my conf'";
        assert!(fetch("in", &["in/-a", "out/b"]).ends_with(of_directory));
        assert!(fetch("file", &["file"]).ends_with("mv '/p/my conf.new' '/p/my conf'"));
        assert_eq!(fetch("in", &["out/b"]), "");
    }
}
