//! Finds the links of a page, and rewrites those to files that the site lacks, such as code.

use std::env;
use std::path::{Component, Path, PathBuf};

use anyhow::Result;
use regex::{Captures, Regex};

/// An inline link of Markdown to a file.
pub const LINK: &str = r"\[(?<text>[^\[\]]*)\]\((?<path>[^()#:\s]+)(?<anchor>#[^()\s]*)?\)";

/// The path that a link on `page` names. Both are relative to the repository's root.
pub fn resolve(page: &Path, link: &str) -> PathBuf {
    let mut path = page.with_file_name("");
    for component in Path::new(link).components() {
        if component == Component::ParentDir && path.file_name().is_some() {
            path.pop();
        } else if component != Component::CurDir {
            path.push(component);
        }
    }
    path
}

/// Where the files are that the site lacks.
pub struct Repository {
    checkout: PathBuf,
    /// The address of this commit's files, if it is known.
    url: Option<String>,
}

impl Repository {
    /// Takes the address from the environment of the hosted workflow, if this runs there.
    pub fn of_workflow(checkout: &Path) -> Result<Self> {
        let url = match env::var("GITHUB_REPOSITORY") {
            Ok(name) => {
                let (server, commit) = (env::var("GITHUB_SERVER_URL")?, env::var("GITHUB_SHA")?);
                Some(format!("{server}/{name}/blob/{commit}"))
            }
            Err(_) => None,
        };
        let checkout = checkout.to_owned();
        Ok(Self { checkout, url })
    }

    /// The text of `page`, in which links to files outside of `source` lead to the repository.
    /// Without its address, they become plain text. Broken links stay, for lychee to report.
    pub fn relink(&self, source: &Path, page: &Path, text: &str) -> Result<String> {
        let replace = |link: &Captures<'_>| {
            let path = resolve(page, &link["path"]);
            if source.join(&path).is_file() || !self.checkout.join(&path).exists() {
                return link[0].to_owned();
            }
            let anchor = link.name("anchor").map_or("", |anchor| anchor.as_str());
            match &self.url {
                Some(url) => format!("[{}]({url}/{}{anchor})", &link["text"], path.display()),
                None => link["text"].to_owned(),
            }
        };
        Ok(Regex::new(LINK)?.replace_all(text, replace).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use xtask_base::workspace;

    use super::*;

    #[test]
    fn only_links_to_existing_files_outside_of_the_site_change() {
        let source = tempfile::tempdir().unwrap();
        std::fs::write(source.path().join("README.md"), "").unwrap();
        let relink = |url: Option<&str>, text: &str| {
            let repository = Repository {
                checkout: workspace::root().to_owned(),
                url: url.map(str::to_owned),
            };
            let page = Path::new("docs/page.md");
            repository.relink(source.path(), page, text).unwrap()
        };
        let kept = "[a](../README.md#b) [c](missing.md) [d](#e) [f](https://example.com)";
        assert_eq!(relink(None, kept), kept);
        let code = "See [rules](../deny.toml#L2).";
        assert_eq!(relink(None, code), "See rules.");
        assert_eq!(
            relink(Some("https://example.com/blob/1"), code),
            "See [rules](https://example.com/blob/1/deny.toml#L2)."
        );
    }
}
