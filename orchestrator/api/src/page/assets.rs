//! The files of the page, which are built into the program. Browsers run them as they are.

use orch_api_types::web_ui::{File, Files};

/// A file of the page.
#[derive(Debug)]
pub struct Asset {
    /// The path of the request that gets the file.
    pub path: &'static str,
    /// The value of `Content-Type`.
    pub kind: &'static str,
    /// The file's content.
    pub text: &'static str,
}

const HTML: &str = "text/html; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The file with this name in the folder `assets`.
macro_rules! asset {
    ($name:literal, $kind:expr) => {
        Asset {
            path: concat!("/", $name),
            kind: $kind,
            text: include_str!(concat!("assets/", $name)),
        }
    };
}

/// All files that a browser loads.
pub const ASSETS: &[Asset] = &[
    Asset {
        path: "/",
        kind: HTML,
        text: include_str!("assets/index.html"),
    },
    asset!("base.css", STYLE),
    asset!("details.css", STYLE),
    asset!("inventory.css", STYLE),
    asset!("map.css", STYLE),
    asset!("overview.css", STYLE),
    asset!("project.css", STYLE),
    asset!("usage.css", STYLE),
    asset!("actions.js", SCRIPT),
    asset!("address.js", SCRIPT),
    asset!("connection.js", SCRIPT),
    asset!("deployments.js", SCRIPT),
    asset!("details.js", SCRIPT),
    asset!("events.js", SCRIPT),
    asset!("format.js", SCRIPT),
    asset!("hosts.js", SCRIPT),
    asset!("inventory.js", SCRIPT),
    asset!("layout.js", SCRIPT),
    asset!("logs.js", SCRIPT),
    asset!("main.js", SCRIPT),
    asset!("map.js", SCRIPT),
    asset!("parts.js", SCRIPT),
    asset!("project.js", SCRIPT),
    asset!("record.js", SCRIPT),
    asset!("services.js", SCRIPT),
    asset!("stream.js", SCRIPT),
    asset!("summary.js", SCRIPT),
    asset!("tab.js", SCRIPT),
    asset!("tail.js", SCRIPT),
    asset!("usage.js", SCRIPT),
    asset!("view.js", SCRIPT),
    asset!("volume.js", SCRIPT),
    asset!("vendor/preact.js", SCRIPT),
];

/// The files for `orchctl ui --forward`, which so always has the web UI of the manager's version.
pub fn files() -> Files {
    let files = ASSETS.iter().map(|asset| {
        let file = File {
            content_type: asset.kind.to_owned(),
            text: asset.text.to_owned(),
        };
        (asset.path.to_owned(), file)
    });
    files.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use sha2::{Digest, Sha256};

    use super::*;

    /// The paths of the files that an asset imports or links. All are written as `"./NAME"`.
    fn references(asset: &Asset) -> impl Iterator<Item = &'static str> {
        let rests = asset.text.split("\".").skip(1);
        let paths = rests.filter_map(|rest| Some(rest.split_once('"')?.0));
        paths.filter(|path| path.starts_with('/'))
    }

    #[test]
    fn table_has_exactly_the_files_that_are_imported_or_linked() {
        let needed: BTreeSet<&str> = ASSETS.iter().flat_map(references).chain(["/"]).collect();
        let served: BTreeSet<&str> = ASSETS.iter().map(|asset| asset.path).collect();
        assert_eq!(needed, served);
    }

    #[test]
    fn vendored_library_has_its_checksum() {
        let is_it = |asset: &&Asset| asset.path == "/vendor/preact.js";
        let sum = Sha256::digest(ASSETS.iter().find(is_it).unwrap().text);
        let wanted = include_str!("assets/vendor/preact.js.sha256");
        let sum = orch_content::Digest(sum.into()).hex();
        assert_eq!(format!("{sum}  preact.js\n"), wanted);
    }
}
