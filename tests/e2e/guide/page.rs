//! A page of the guide: the commands that its reader types, and the reader's files.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;
use xtask_base::workspace;

#[derive(Default)]
pub struct Page {
    /// The page's commands, in their order.
    pub steps: Vec<Step>,
    /// The names and contents of the files that the page shows.
    pub files: Vec<(String, String)>,
    /// The reasons that the page gives for blocks that are not run.
    pub reasons: Vec<String>,
}

/// A command of a page.
pub struct Step {
    /// The host on which the command is typed, or `client`, the machine outside the cluster.
    pub place: String,
    pub command: String,
    /// The lines of output that the page shows.
    pub shown: Vec<String>,
}

impl Page {
    /// Reads a page of the guide by its file's name.
    pub fn read(name: &str) -> Result<Self> {
        let path = workspace::root().join("docs/guide").join(name);
        Self::parse(&fs::read_to_string(path)?).with_context(|| name.to_owned())
    }

    /// Parses a page, or a section of one.
    pub fn parse(text: &str) -> Result<Self> {
        let prompt = Regex::new(r"^(n\d|client)\$ (.+)$")?;
        let mut page = Self::default();
        // The page is split at its code fences: even parts are text, and odd parts are blocks.
        for (place, part) in text.split("\n```").enumerate() {
            if place % 2 == 0 {
                let comments = part.lines().filter_map(|line| line.strip_prefix("<!-- "));
                let comments = comments.filter_map(|line| line.strip_suffix(" -->"));
                page.type_in(&prompt, comments)?;
                continue;
            }
            let (fence, text) = part.split_once('\n').context("a block has lines")?;
            match fence.split_once(' ') {
                None if fence == "console" => page.type_in(&prompt, text.lines())?,
                None => ensure!(fence != "sh", "a block of sh has a file's name or a reason"),
                Some((_, reason)) if reason.contains(' ') => page.reasons.push(reason.to_owned()),
                Some((_, name)) => page.files.push((name.to_owned(), format!("{text}\n"))),
            }
        }
        Ok(page)
    }

    fn type_in<'a>(&mut self, prompt: &Regex, lines: impl Iterator<Item = &'a str>) -> Result<()> {
        for line in lines.filter(|line| !line.is_empty()) {
            if let Some(found) = prompt.captures(line) {
                self.steps.push(Step {
                    place: found[1].to_owned(),
                    command: found[2].to_owned(),
                    shown: Vec::new(),
                });
                continue;
            }
            let step = self.steps.last_mut();
            let step = step.context("a command begins with a prompt")?;
            match step.command.strip_suffix('\\') {
                Some(begun) => step.command = format!("{begun}{}", line.trim_start()),
                None => step.shown.push(line.to_owned()),
            }
        }
        Ok(())
    }
}

impl Step {
    /// The whole command: its words that end in `...` are completed from the output of earlier
    /// commands.
    pub fn completed(&self, printed: &str) -> Result<String> {
        let words = self.command.split(' ');
        let words = words.map(|word| match word.strip_suffix("...") {
            None => Ok(word),
            Some(begun) => {
                let mut words = printed.split_whitespace().rev();
                let found = words.find(|word| word.starts_with(begun));
                found.with_context(|| format!("nothing printed begins with {begun}"))
            }
        });
        Ok(words.collect::<Result<Vec<_>>>()?.join(" "))
    }

    /// Checks that a command's output contains the lines that the page shows.
    pub fn is_answered_by(&self, output: &str) -> Result<()> {
        let mut lines = output.lines();
        let mut shown = self.shown.iter();
        match shown.find(|line| !lines.any(|printed| is_shown_as(printed, line))) {
            Some(line) => bail!("the output lacks {line:?}: {output}"),
            None => Ok(()),
        }
    }
}

/// Whether a line of output matches a line of the page, in which `...` stands for any text. Columns
/// may have other widths.
fn is_shown_as(printed: &str, shown: &str) -> bool {
    let mut printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    let shown = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut parts = shown.split("...");
    let first = parts.next().unwrap_or_default();
    if !printed.starts_with(first) {
        return false;
    }
    printed.drain(..first.len());
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else {
        return printed.is_empty();
    };
    for part in middle {
        match printed.find(part) {
            Some(place) => drop(printed.drain(..place + part.len())),
            None => return false,
        }
    }
    printed.ends_with(last)
}
