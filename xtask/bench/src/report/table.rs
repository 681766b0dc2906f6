//! Writes every table of results, and decides whether an aim is met.

use std::fmt;

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use super::statistics::Summary;

/// The limit that an aim sets for a median.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub enum Limit {
    AtMost(f64),
    AtLeast(f64),
    Below(f64),
    Exactly(f64),
}

impl Limit {
    fn allows(self, value: f64) -> bool {
        match self {
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
            Self::Below(limit) => value < limit,
            Self::Exactly(limit) => value == limit,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(limit) => write!(f, "≤ {limit}"),
            Self::AtLeast(limit) => write!(f, "≥ {limit}"),
            Self::Below(limit) => write!(f, "< {limit}"),
            Self::Exactly(limit) => write!(f, "= {limit}"),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Cell {
    Text(String),
    Samples(Vec<f64>, Option<Limit>),
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (samples, limit) = match self {
            Self::Text(text) => return f.write_str(text),
            Self::Samples(samples, limit) => (samples, limit),
        };
        let Summary { median, min, max } = Summary::of(samples.iter().copied());
        let mut digits = match median.abs() {
            size if !size.is_finite() => return f.write_str("–"),
            _ if samples.iter().all(|sample| sample.fract() == 0.0) => 0,
            100.0.. => 0,
            10.0.. => 1,
            0.1.. => 2,
            _ => 3,
        };
        // Rounding must not contradict the verdict.
        let rounded = |digits: usize| format!("{median:.digits$}").parse().unwrap_or(median);
        while limit.is_some_and(|limit| limit.allows(rounded(digits)) != limit.allows(median)) {
            digits += 1;
        }
        write!(f, "{median:.digits$}")?;
        if min < max {
            write!(f, " ({min:.digits$} to {max:.digits$})")?;
        }
        Ok(())
    }
}

/// Cells, each with the heading of its column. The first one names the row.
#[derive(Debug, Default, Serialize)]
pub struct Row(Vec<(String, Cell)>);

impl Row {
    pub fn text(mut self, column: &str, text: impl Into<String>) -> Self {
        self.0.push((column.to_owned(), Cell::Text(text.into())));
        self
    }

    /// Adds a cell that shows the median and the range.
    pub fn samples(mut self, column: &str, samples: &[f64], aim: Option<Limit>) -> Self {
        self.0
            .push((column.to_owned(), Cell::Samples(samples.to_vec(), aim)));
        self
    }

    fn cell(&self, column: &str) -> Option<&Cell> {
        self.0
            .iter()
            .find_map(|(heading, cell)| (heading == column).then_some(cell))
    }

    /// Each aim, and whether it is met.
    fn verdicts(&self) -> impl Iterator<Item = (String, bool)> {
        self.0.iter().filter_map(|(column, cell)| {
            let Cell::Samples(samples, Some(limit)) = cell else {
                return None;
            };
            let median = Summary::of(samples.iter().copied()).median;
            Some((format!("{column} {limit}"), limit.allows(median)))
        })
    }
}

/// A table with the columns that its rows use. It is displayed as Markdown.
#[derive(Debug, Serialize)]
pub struct Table(pub Vec<Row>);

impl Table {
    /// Reads tab-separated values with a header line. A number with an aim is followed by
    /// ` <= LIMIT` or ` >= LIMIT`.
    pub fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines().map(|line| Vec::from_iter(line.split('\t')));
        let columns = lines.next().context("a table is empty")?;
        let rows = lines.map(|cells| {
            ensure!(
                cells.len() == columns.len(),
                "{cells:?} does not match {columns:?}"
            );
            columns
                .iter()
                .zip(cells)
                .try_fold(Row::default(), |row, (column, cell)| {
                    let (number, aim) = match Vec::from_iter(cell.split(' '))[..] {
                        [number, "<=", limit] => (number, Some(Limit::AtMost(limit.parse()?))),
                        [number, ">=", limit] => (number, Some(Limit::AtLeast(limit.parse()?))),
                        _ => (cell, None),
                    };
                    Ok(match number.parse() {
                        Ok(number) => row.samples(column, &[number], aim),
                        Err(_) => row.text(column, cell),
                    })
                })
        });
        rows.collect::<Result<_>>().map(Self)
    }

    /// The median in a column of the row with this name. NaN if it was not measured.
    pub fn median(&self, name: &str, column: &str) -> f64 {
        let is_named =
            |row: &&Row| matches!(&row.0[..], [(_, Cell::Text(first)), ..] if first == name);
        match self
            .0
            .iter()
            .find(is_named)
            .and_then(|row| row.cell(column))
        {
            Some(Cell::Samples(samples, _)) => Summary::of(samples.iter().copied()).median,
            Some(Cell::Text(_)) | None => f64::NAN,
        }
    }

    /// For each aim, whether it is met.
    pub fn verdicts(&self) -> impl Iterator<Item = bool> {
        self.0
            .iter()
            .flat_map(Row::verdicts)
            .map(|(_, is_met)| is_met)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut columns: Vec<&str> = Vec::new();
        for (column, _) in self.0.iter().flat_map(|row| &row.0) {
            if !columns.contains(&column.as_str()) {
                columns.push(column);
            }
        }
        columns.extend(self.verdicts().next().map(|_| "aim"));
        writeln!(
            f,
            "| {} |\n|{}",
            columns.join(" | "),
            "---|".repeat(columns.len())
        )?;
        for row in &self.0 {
            let verdicts = Vec::from_iter(row.verdicts().map(|(aim, is_met)| {
                format!("{aim}: {}", if is_met { "met" } else { "**missed**" })
            }));
            for column in &columns {
                match row.cell(column) {
                    Some(cell) => write!(f, "| {cell} ")?,
                    None if *column == "aim" => write!(f, "| {} ", verdicts.join("; "))?,
                    None => write!(f, "|  ")?,
                }
            }
            writeln!(f, "|")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_values_become_a_table_whose_digits_agree_with_its_verdicts() {
        let table = Table::parse("event\tMB\na\t10.51\nb\t1.024 <= 1.02\nc\t7 >= 7\nd\tNaN <= 1");
        let expected = "\
| event | MB | aim |
|---|---|---|
| a | 10.5 |  |
| b | 1.024 | MB ≤ 1.02: **missed** |
| c | 7 | MB ≥ 7: met |
| d | – | MB ≤ 1: **missed** |
";
        let table = table.unwrap();
        assert_eq!(table.to_string(), expected);
        assert_eq!(table.median("c", "MB"), 7.0);
        assert!(Table::parse("event\tMB\na").is_err());
    }
}
