//! Completions for shells, and pages for man(1) and for the site.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context as _, Result};
use clap::{Command, CommandFactory as _};
use clap_complete::Shell;

use crate::{args::Cli, completion, output};

/// Prints a shell's completions.
pub fn completion(shell: Shell) -> Result<()> {
    Ok(output::print(&completion::script(shell)?)?)
}

/// Writes a page for each command.
pub fn pages(folder: &Path, markdown: bool) -> Result<()> {
    let written = fs::create_dir_all(folder).and_then(|()| {
        if markdown {
            write_markdown(folder)
        } else {
            clap_mangen::generate_to(Cli::command(), folder)
        }
    });
    written.with_context(|| format!("cannot write to {}", folder.display()))
}

/// Writes a page for each top-level command, and `README.md` as their index.
fn write_markdown(folder: &Path) -> io::Result<()> {
    let mut root = Cli::command().term_width(90);
    // Gives the subcommands their full names.
    root.build();
    let mut index = vec![
        section(&root, "#"),
        "| Command | Purpose |\n|---|---|".to_owned(),
    ];
    let mut commands: Vec<&Command> = subcommands(&root).collect();
    commands.sort_by_key(|command| command.get_name());
    for command in commands {
        let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
        index.push(format!("| [{name}]({name}.md) | {about} |"));
        fs::write(folder.join(format!("{name}.md")), sections(command, "#"))?;
    }
    fs::write(folder.join("README.md"), index.join("\n") + "\n")
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|sub| !sub.is_hide_set())
}

/// The sections of a command and of all commands below it.
fn sections(command: &Command, heading: &str) -> String {
    let mut parts = vec![section(command, heading)];
    parts.extend(subcommands(command).map(|sub| sections(sub, &format!("{heading}#"))));
    parts.join("\n")
}

/// A command's name and its help. `heading` is the heading's marker, such as `##`.
fn section(command: &Command, heading: &str) -> String {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let help = command.clone().render_long_help().to_string();
    format!("{heading} {name}\n\n```text\n{}\n```\n", help.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_has_an_index_and_the_help_of_nested_commands() {
        let directory = tempfile::tempdir().unwrap();
        pages(directory.path(), true).unwrap();
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).unwrap();
        assert!(read("README.md").contains("\n| [node](node.md) | Manage swarm nodes |\n"));
        let node = read("node.md");
        assert!(node.starts_with("# orchctl node\n"), "{node}");
        assert!(node.contains("\n## orchctl node add\n"), "{node}");
        assert!(node.contains("Usage: orchctl node add "), "{node}");
    }
}
