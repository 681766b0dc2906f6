//! Derives mdBook's table of contents from the index pages, which readers on GitHub use.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use regex::Regex;

use super::links::{LINK, resolve};

/// The main index. Its `##` headings are parts, its `###` headings are groups, and the links at the
/// start of its table rows are pages.
const GUIDE: &str = "docs/guide/README.md";

/// The page that the generated CLI reference follows. No index on GitHub can link to that.
const BEFORE_CLI: &str = "docs/guide/command-line.md";

/// The directory whose pages `page` lists, if it is an index.
fn indexed_by(page: &Path) -> Option<&'static Path> {
    match page.to_str()? {
        "docs/ARCHITECTURE.md" => Some(Path::new("docs/design")),
        "docs/benchmarks/README.md" => Some(Path::new("docs/benchmarks")),
        "docs/cli/README.md" => Some(Path::new("docs/cli")),
        _ => None,
    }
}

/// The text of `SUMMARY.md` for the pages in `source`. Fails if no index lists one of `pages`.
pub fn generate(source: &Path, pages: &[PathBuf]) -> Result<String> {
    let mut summary = Summary {
        source,
        link: Regex::new(LINK)?,
        lines: vec![format!(
            "# Summary\n\n[orchd](README.md)\n[User guide]({GUIDE})"
        )],
        listed: BTreeSet::from(["README.md", GUIDE].map(PathBuf::from)),
    };
    summary.add_guide()?;
    let mut missing = pages.to_vec();
    missing.retain(|page| !summary.listed.contains(page));
    ensure!(
        missing.is_empty(),
        "no index lists {missing:?}: add a row to {GUIDE}, or a link to docs/ARCHITECTURE.md for \
         a design page, or to docs/benchmarks/README.md for a benchmark"
    );
    Ok(summary.lines.join("\n") + "\n")
}

struct Summary<'a> {
    source: &'a Path,
    link: Regex,
    lines: Vec<String>,
    listed: BTreeSet<PathBuf>,
}

impl Summary<'_> {
    fn add_guide(&mut self) -> Result<()> {
        let guide = Path::new(GUIDE);
        let mut indent = "";
        for line in self.read(guide)?.lines() {
            if let Some(part) = line.strip_prefix("## ") {
                self.lines.push(format!("\n# {part}\n"));
                indent = "";
            } else if let Some(group) = line.strip_prefix("### ") {
                self.lines.push(format!("- [{group}]()"));
                indent = "  ";
            } else if line.starts_with("| [")
                && let Some(link) = self.link.captures(line)
            {
                let page = resolve(guide, &link["path"]);
                self.add(indent, &link["text"], &page)?;
                if page == Path::new(BEFORE_CLI) {
                    self.add(indent, "orchctl commands", Path::new("docs/cli/README.md"))?;
                    self.add(indent, "orchd options", Path::new("docs/cli/orchd.md"))?;
                }
            }
        }
        Ok(())
    }

    /// Lists a page once. Below an index, it lists the pages of its directory under their titles.
    fn add(&mut self, indent: &str, title: &str, page: &Path) -> Result<()> {
        if !self.listed.insert(page.to_owned()) {
            return Ok(());
        }
        let line = format!("{indent}- [{title}]({})", page.display());
        self.lines.push(line);
        let Some(directory) = indexed_by(page) else {
            return Ok(());
        };
        let text = self.read(page)?;
        // Links to sections are cross-references, which would disturb the order.
        let links = self.link.captures_iter(&text);
        let links = links.filter(|link| link.name("anchor").is_none());
        let children: Vec<PathBuf> = links.map(|link| resolve(page, &link["path"])).collect();
        for child in children {
            if child.starts_with(directory) && child.extension().is_some_and(|end| end == "md") {
                let text = self.read(&child)?;
                let title = text.lines().find_map(|line| line.strip_prefix("# "));
                let title = title.with_context(|| format!("{} lacks a title", child.display()))?;
                self.add(&format!("{indent}  "), title, &child)?;
            }
        }
        Ok(())
    }

    fn read(&self, page: &Path) -> Result<String> {
        fs::read_to_string(self.source.join(page))
            .with_context(|| format!("cannot read {}, which an index lists", page.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_give_the_order_and_must_list_every_page() {
        let source = tempfile::tempdir().unwrap();
        let guide = "See [b](b.md).\n## Tasks\n### Run\n| [A](a.md) | like [b](b.md) |\n\
                     ## Project\n| [Design](../ARCHITECTURE.md) | |\n";
        let files = [
            (GUIDE, guide),
            ("docs/guide/a.md", "# A"),
            ("docs/ARCHITECTURE.md", "[x](design/x.md) [x](design/x.md)"),
            ("docs/design/x.md", "# Title"),
        ];
        for (name, text) in files {
            let file = source.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let summary = generate(source.path(), &files.map(|(name, _)| PathBuf::from(name))).unwrap();
        let expected = "\n# Tasks\n\n- [Run]()\n  - [A](docs/guide/a.md)\n\n# Project\n\n\
                        - [Design](docs/ARCHITECTURE.md)\n  - [Title](docs/design/x.md)\n";
        assert!(summary.ends_with(expected), "{summary}");
        let error = generate(source.path(), &["docs/guide/b.md".into()]).unwrap_err();
        assert!(error.to_string().contains("docs/guide/b.md"), "{error}");
    }
}
