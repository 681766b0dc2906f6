//! The results of a benchmark. They are saved as files in docs/benchmarks, and as a row of the
//! table "Results" in the README.md of that folder. Raw measurements go to target/bench.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;
use xtask_base::workspace;

/// The heading of the table that has a row for each benchmark.
const HEADING: &str = "\n## Results\n\n";

/// Results of one run.
#[derive(Debug)]
pub struct Results {
    /// Name of the benchmark on the command line, such as `datapath`. Its files have the same name.
    pub subject: &'static str,
    /// The machine on which the benchmark ran, in a few words.
    pub machine: String,
    /// The main results as one sentence. This is an error if one of these results was not measured,
    /// because `--only` left it out. The page with the other results is still worth printing.
    pub headline: Result<String>,
    /// The page with all results, in Markdown.
    pub page: String,
    /// The other files: the extension and the text of each.
    pub others: Vec<(&'static str, String)>,
}

impl Results {
    /// Writes the page and the other files, and then the benchmark's row to the benchmarks'
    /// README.md. If `headline` is an error, writes only the files and returns that error.
    pub fn save(self) -> Result<()> {
        self.save_in(workspace::root())
    }

    fn save_in(self, root: &Path) -> Result<()> {
        let (folder, raw) = (root.join("docs/benchmarks"), root.join("target/bench"));
        fs::create_dir_all(&raw)?;
        for (extension, text) in self.others.into_iter().chain([("md", self.page)]) {
            let directory = if extension == "json" { &raw } else { &folder };
            write(
                &directory.join(self.subject).with_extension(extension),
                &text,
            )?;
        }
        let file = folder.join("README.md");
        let text = fs::read_to_string(&file)?;
        let text = replace_row(&text, self.subject, &self.headline?, &self.machine)?;
        write(&file, &text)
    }
}

/// The measurements of a run as JSON, for other programs.
pub fn json(measurements: &impl Serialize) -> Result<String> {
    Ok(serde_json::to_string_pretty(measurements)? + "\n")
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    println!("bench: wrote {}", file.display());
    Ok(())
}

/// Returns `page` with a new row for the benchmark `subject` in the table "Results". The row
/// replaces the benchmark's old one, or else is added below the others. Fails without such a table.
fn replace_row(page: &str, subject: &str, headline: &str, machine: &str) -> Result<String> {
    let parts = page.split_once(HEADING).and_then(|(before, rest)| {
        let (table, after) = rest.split_once("\n\n")?;
        Some((before, table, after))
    });
    let (before, table, after) = parts.context("the page has no table \"Results\"")?;
    let command = format!("| `cargo xtask bench {subject}` |");
    let row = format!("{command} {headline} | [{subject}]({subject}.md) | {machine} |");
    let mut rows: Vec<&str> = table.lines().collect();
    match rows.iter_mut().find(|row| row.starts_with(&command)) {
        Some(old) => *old = &row,
        None => rows.push(&row),
    }
    Ok([before, HEADING, &rows.join("\n"), "\n\n", after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "\
# Benchmarks

## Results

| command | main results | full table | measured on |
|---|---|---|---|
| `cargo xtask bench cluster` | slow | [cluster](cluster.md) | a machine |
| `cargo xtask bench programs` | 70 ns | [programs](programs.md) | a machine |

## Run it

| `cargo xtask bench cluster` | is not a result |
";

    #[test]
    fn results_row_of_a_benchmark_is_replaced_and_the_rest_of_the_page_stays() {
        let old = "| slow | [cluster](cluster.md) | a machine |";
        let new = "| fast | [cluster](cluster.md) | another |";
        assert_eq!(
            replace_row(PAGE, "cluster", "fast", "another").unwrap(),
            PAGE.replace(old, new)
        );
    }

    #[test]
    fn benchmark_without_a_results_row_gets_one_below_the_others() {
        let last = "| 70 ns | [programs](programs.md) | a machine |\n";
        let row = "| `cargo xtask bench shares` | fair | [shares](shares.md) | another |\n";
        assert_eq!(
            replace_row(PAGE, "shares", "fair", "another").unwrap(),
            PAGE.replace(last, &format!("{last}{row}"))
        );
    }

    #[test]
    fn raw_measurements_are_saved_outside_the_docs() -> Result<()> {
        let root = tempfile::tempdir()?;
        let docs = root.path().join("docs/benchmarks");
        fs::create_dir_all(&docs)?;
        fs::write(docs.join("README.md"), PAGE)?;
        let results = Results {
            subject: "cluster",
            machine: "another".into(),
            headline: Ok("fast".into()),
            page: String::new(),
            others: vec![("json", "[]".into()), ("svg", String::new())],
        };
        results.save_in(root.path())?;
        assert!(root.path().join("target/bench/cluster.json").exists());
        let saved = ["md", "svg", "json"].map(|kind| docs.join(format!("cluster.{kind}")).exists());
        assert_eq!(saved, [true, true, false]);
        Ok(())
    }

    #[test]
    fn page_without_a_results_table_is_an_error() {
        assert!(replace_row("# Benchmarks\n", "shares", "fair", "another").is_err());
    }
}
