//! `orchctl stack config` reads generated YAML layouts exactly as `docker stack config` does.

use std::fs;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt as _, SeedableRng};
use xtask_base::cmd::Cmd;
use xtask_base::engines::Engine;
use xtask_base::workspace;

const FILES: u64 = 24;
const SERVICES: usize = 25;

/// Strings that may appear anywhere. `¶` is a line break with any indentation.
const SCALARS: &[&str] = &[
    "a",
    "a b",
    "--flag=a:b",
    "a#b",
    "hi!",
    "é日本",
    "$$HOME",
    r"a\'b",
    "''",
    "'it''s, [a]: #b!'",
    "'a¶b'",
    r#""a¶¶b""#,
    r#""a \¶b""#,
    r#""it\'s \\' \t\x41\u00e9\"""#,
    "!!str 010",
    "&a b",
    "*text",
];
/// What may surround the items of a flow collection.
const GAPS: &[&str] = &["", "", " ", "\t", "¶", "¶", "¶¶", " # it's, a: [note¶"];
const BLOCK_HEADERS: &[&str] = &["|", "|-", "|+", ">", ">-", ">+ # note"];
const PORTS: &[&str] = &["80", "81:80", "':443:443'", "'::82'", "83/", "53:53/UDP"];

struct Generator(StdRng);

impl Generator {
    fn pick(&mut self, choices: &[&str]) -> String {
        let choice = choices.choose(&mut self.0).copied().unwrap_or_default();
        let indent = " ".repeat(self.0.random_range(0..10));
        choice.replace('¶', &format!("\n{indent}"))
    }

    /// A list, or a map if `is_map`, as the value of a key with this indentation.
    fn collection(&mut self, indent: &str, is_map: bool) -> String {
        let count = self.0.random_range(1..4);
        if self.0.random() {
            return self.flow(count, is_map);
        }
        let deeper = " ".repeat(self.0.random_range(usize::from(is_map)..4));
        let line = format!("\n{indent}{deeper}");
        let items = (0..count).map(|index| {
            let start = if is_map {
                format!("K{index}:")
            } else {
                "-".to_owned()
            };
            let value = match self.0.random_range(0..5) {
                0 => format!(
                    "{}{line}  a: #b\n{line}   c{line}  d",
                    self.pick(BLOCK_HEADERS)
                ),
                1 => format!("a{line} b"),
                _ => self.pick(SCALARS) + &self.pick(&["", " ", " # note", "¶", "¶# note"]),
            };
            format!("{line}{start} {value}")
        });
        items.collect()
    }

    fn flow(&mut self, count: usize, is_map: bool) -> String {
        let items = (0..count).map(|index| {
            let key = match is_map {
                true => self.pick(&["K: ", "\"K\":", "'K' : ", "K:¶"]),
                false => String::new(),
            };
            let key = key.replace('K', &format!("K{index}"));
            [self.pick(GAPS), key, self.pick(SCALARS), self.pick(GAPS)].concat()
        });
        let items = items.collect::<Vec<_>>().join(",") + &self.pick(&["", ",", ",¶"]);
        let (open, close) = if is_map { ('{', '}') } else { ('[', ']') };
        format!(" {open}{items}{close}{}", self.pick(&["", "#note"]))
    }

    fn file(&mut self) -> String {
        let mut text = self.pick(&["", "\u{feff}", "---\n", "%YAML 1.1\n--- # note\n"]);
        text += "version: '3.8'\nx-base: &base {image: &text x}\nservices:";
        for index in 0..SERVICES {
            let indent = " ".repeat(self.0.random_range(3..9));
            let image = self.pick(&["image: x", "image:\tx", "<<: *base", "<<: [*base¶]"]);
            text += &format!("\n  s{index}:\n{indent}{image}");
            text += &format!("\n{indent}ports: [{}]", self.pick(PORTS));
            for (key, is_map) in [("command", false), ("environment", true)] {
                text += &format!("\n{indent}{key}:{}", self.collection(&indent, is_map));
            }
        }
        text += &self.pick(&["", "", "\n", "¶", "\n...\n", "\n---\n", "\n---\na: b"]);
        text.replace('\n', &self.pick(&["\n", "\r\n"]))
    }
}

fn config(client: Cmd, text: &str) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, text)?;
    let printed = client.words("stack config -c").arg(file.path()).output()?;
    ensure!(printed.success(), "{}\n{text}", printed.stderr);
    // Only Docker prints extension fields, at the end.
    Ok(printed.stdout.split("x-base:").take(1).collect())
}

#[test]
fn generated_layouts_mean_the_same_to_orchctl_and_docker() -> Result<()> {
    // The oldest client has no `stack config`.
    let newest = Engine::all().first().context("no engine is known")?;
    newest.bring()?;
    let docker = |text: &str| config(Cmd::new(newest.program("docker")), text);
    for seed in 0..FILES {
        let text = Generator(StdRng::seed_from_u64(seed)).file();
        let expected = docker(&text)?;
        // The two format their output differently, so Docker reformats ours.
        let actual = docker(&config(Cmd::new(workspace::binary("orchctl")), &text)?)?;
        let first = expected.lines().zip(actual.lines()).find(|(a, b)| a != b);
        ensure!(expected == actual, "seed {seed}: {first:?}\n{text}");
    }
    Ok(())
}
