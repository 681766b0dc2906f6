//! `cargo xtask site`: builds the documentation as a site with search, and checks its links.
//!
//! mdBook reads a copy of the pages in `target/book/src`. The copy has the repository's layout, so
//! the same relative links work on GitHub and on the site.

mod links;
mod summary;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use walkdir::WalkDir;
use xtask_base::cmd::Cmd;
use xtask_base::phase::timed;
use xtask_base::wait::secs;
use xtask_base::{ebpf, setup, workspace};

/// The files and directories of the repository that the site has.
const SOURCES: [&str; 4] = ["README.md", "CHANGELOG.md", "SECURITY.md", "docs"];

/// Builds `target/site`, and prints the path of its front page.
pub fn run() -> Result<()> {
    let mdbook = tool("mdbook", "0.5.2")?;
    let lychee = tool("lychee", "0.23.0")?;
    setup::build()?;
    ebpf::object()?;
    timed("build", workspace::build)?;

    let book = workspace::target().join("book");
    let site = workspace::target().join("site");
    stage(&book)?;
    let build = Cmd::new(mdbook).arg("build").arg(&book);
    let build = build.arg("--dest-dir").arg(&site).limit(secs(600));
    build.through_ok().context("mdBook cannot build the site")?;
    let check = Cmd::new(lychee).words("--offline --include-fragments --no-progress");
    // Git ignores the site.
    let check = check.arg("--no-ignore").arg(&site);
    let checked = check.limit(secs(600)).through_ok();
    checked.context("the site has broken links: correct them in the Markdown files")?;
    println!("{}", site.join("index.html").display());
    Ok(())
}

/// The path of a program from conda-forge, which is fetched once.
fn tool(name: &str, version: &str) -> Result<PathBuf> {
    let prefix = workspace::target().join(format!("tools/{name}-{version}"));
    let program = prefix.join("bin").join(name);
    if !program.exists() {
        setup::from_conda_forge(&format!("{name}={version}"), &prefix)?;
    }
    Ok(program)
}

/// Replaces the directory `book` with mdBook's input.
fn stage(book: &Path) -> Result<()> {
    if book.exists() {
        fs::remove_dir_all(book).with_context(|| format!("cannot remove {}", book.display()))?;
    }
    let source = book.join("src");
    fs::create_dir_all(&source).with_context(|| format!("cannot create {}", source.display()))?;
    let copy = Cmd::new("cp").arg("--recursive").dir(workspace::root());
    copy.args(SOURCES).arg(fs::canonicalize(&source)?).ok()?;
    fs::rename(source.join("docs/book.toml"), book.join("book.toml"))?;
    write_cli_reference(&source.join("docs/cli"))?;

    let pages = pages(&source)?;
    let repository = links::Repository::of_workflow(workspace::root())?;
    for page in &pages {
        let text = fs::read_to_string(source.join(page))?;
        fs::write(source.join(page), repository.relink(&source, page, &text)?)?;
    }
    let summary = summary::generate(&source, &pages)?;
    Ok(fs::write(source.join("SUMMARY.md"), summary)?)
}

fn write_cli_reference(directory: &Path) -> Result<()> {
    let orchctl = Cmd::new(workspace::binary("orchctl"));
    orchctl.words("man --markdown").arg(directory).ok()?;
    let help = Cmd::new(workspace::binary("orchd")).arg("--help").ok()?;
    let page = format!("# orchd\n\n```text\n{}\n```\n", help.trim_end());
    Ok(fs::write(directory.join("orchd.md"), page)?)
}

/// The Markdown files below `source`, relative to it.
fn pages(source: &Path) -> Result<Vec<PathBuf>> {
    let mut pages = Vec::new();
    for entry in WalkDir::new(source).sort_by_file_name() {
        let path = entry?.into_path();
        if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path.strip_prefix(source)?.to_owned());
        }
    }
    Ok(pages)
}
