//! The results of a benchmark. They are saved as files in docs/benchmarks, and as a row of the
//! table "Results" in the README.md of that folder. Raw measurements go to target/bench.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::table::Table;

/// The heading of the table that has a row for each benchmark.
const HEADING: &str = "\n## Results\n\n";

/// Results of one run.
#[derive(Debug)]
pub struct Results {
    title: &'static str,
    /// The main results as one sentence.
    headline: String,
    /// Each table with the Markdown above it.
    tables: Vec<(String, Table)>,
    chart: Option<String>,
}

impl Results {
    pub fn new(title: &'static str, headline: String) -> Self {
        Self {
            title,
            headline,
            tables: Vec::new(),
            chart: None,
        }
    }

    /// Adds a table below a heading or a note, unless it has no rows.
    pub fn table(self, caption: &str, table: Table) -> Self {
        self.tables(caption, vec![table])
    }

    pub fn tables(mut self, mut caption: &str, tables: Vec<Table>) -> Self {
        for table in tables.into_iter().filter(|table| !table.0.is_empty()) {
            self.tables
                .push((std::mem::take(&mut caption).to_owned(), table));
        }
        self
    }

    pub fn chart(self, svg: String) -> Self {
        Self {
            chart: Some(svg),
            ..self
        }
    }

    /// The page in Markdown. `setup` is a list that describes the machine and the programs.
    pub fn page(&self, subject: &str, setup: &str) -> String {
        let mut page = format!(
            "# {}\n\n{setup}- Repeated measurements show the median and the range. See the \
             [method](README.md#{subject}).\n",
            self.title
        );
        let verdicts = Vec::from_iter(self.tables.iter().flat_map(|(_, table)| table.verdicts()));
        if !verdicts.is_empty() {
            let met = verdicts.iter().filter(|is_met| **is_met).count();
            page += &format!("- Aims met: {met} of {}\n", verdicts.len());
        }
        for (caption, table) in &self.tables {
            page += &format!("\n{}", format!("{caption}\n\n{table}").trim_start());
        }
        if self.chart.is_some() {
            page += &format!("\n![chart of the results]({subject}.svg)\n");
        }
        page
    }

    /// Writes the page, the chart, the samples and the README's row in the workspace `root`.
    pub fn save(&self, root: &Path, subject: &str, page: &str, machine: &str) -> Result<()> {
        let (folder, raw) = (root.join("docs/benchmarks"), root.join("target/bench"));
        write(&folder.join(format!("{subject}.md")), page)?;
        if let Some(svg) = &self.chart {
            write(&folder.join(format!("{subject}.svg")), svg)?;
        }
        fs::create_dir_all(&raw)?;
        write(
            &raw.join(format!("{subject}.json")),
            &serde_json::to_string(&self.tables)?,
        )?;
        let file = folder.join("README.md");
        let text = fs::read_to_string(&file)?;
        write(
            &file,
            &replace_row(&text, subject, &self.headline, machine)?,
        )
    }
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
        let results = Results::new("Managers", "fast".into()).chart(String::new());
        results.save(root.path(), "cluster", "", "another")?;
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
