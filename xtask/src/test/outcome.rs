//! Reads the output of Rust's test runner: how many tests passed, and why the others failed.

use std::collections::VecDeque;
use std::fmt;

/// Number of lines that are kept of a failed test's output. These are the last lines, because the
/// error message is at the end.
const KEPT: usize = 40;

/// Number of tests in the printed list of the slowest tests.
const SLOWEST: usize = 10;

/// Results of the tests that ran: how many passed and failed, their times, and the output of the
/// failed ones.
#[derive(Debug, Default)]
pub struct Outcome {
    passed: u64,
    failed: u64,
    reports: Vec<Report>,
    /// Time in seconds and name of each test.
    times: Vec<(f64, String)>,
    /// Whether the test runner is printing the output of a failed test. The lines that follow are
    /// then added to the last entry of `reports`.
    inside: bool,
}

/// The name of a failed test and the last lines of its output.
#[derive(Debug)]
struct Report {
    test: String,
    lines: VecDeque<String>,
}

impl Outcome {
    /// Reads one line of the test runner's output and records the results in it.
    pub fn line(&mut self, line: &str) {
        if let Some((seconds, test)) = time(line) {
            self.times.push((seconds, test.to_owned()));
        } else if let Some((passed, failed)) = counts(line) {
            self.passed += passed;
            self.failed += failed;
        } else if let Some(test) = reported(line) {
            self.inside = true;
            self.reports.push(Report {
                test: test.to_owned(),
                lines: VecDeque::new(),
            });
        } else if line == "failures:" {
            self.inside = false;
        } else if let Some(report) = self.reports.last_mut().filter(|_| self.inside) {
            if report.lines.len() == KEPT {
                report.lines.pop_front();
            }
            report.lines.push_back(line.to_owned());
        }
    }

    /// Whether no test ran.
    pub fn is_empty(&self) -> bool {
        self.passed + self.failed == 0
    }
}

/// Prints the summary at the end of a test run: the slowest tests, the output of failed tests, and
/// the total numbers.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut times: Vec<&(f64, String)> = self.times.iter().collect();
        times.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        if times.len() > 1 {
            writeln!(f, "== the slowest tests, in seconds:")?;
        }
        for (seconds, test) in times.iter().take(SLOWEST).filter(|_| times.len() > 1) {
            writeln!(f, "{seconds:7.1}  {test}")?;
        }
        for report in &self.reports {
            writeln!(f, "== {} failed:", report.test)?;
            for line in report.lines.iter().filter(|line| !line.is_empty()) {
                writeln!(f, "{line}")?;
            }
        }
        writeln!(f, "{} passed, {} failed", self.passed, self.failed)
    }
}

/// The name of a failed test, from the line before its output. This line looks like `---- a::test
/// stdout ----`. For other lines, returns `None`.
fn reported(line: &str) -> Option<&str> {
    line.strip_prefix("---- ")?.strip_suffix(" stdout ----")
}

/// The time in seconds and the name of a test, from a line like `test a::b ... ok <1.234s>`. For
/// other lines, returns `None`.
fn time(line: &str) -> Option<(f64, &str)> {
    let (test, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, seconds) = result.split_once('<')?;
    Some((seconds.strip_suffix("s>")?.parse().ok()?, test))
}

/// The numbers of passed and failed tests, from a line like `test result: ok. 3 passed; 0 failed;
/// ...`. For other lines, returns `None`.
fn counts(line: &str) -> Option<(u64, u64)> {
    let counts = line.strip_prefix("test result: ")?;
    let count = |what: &str| {
        let (before, _) = counts.split_once(what)?;
        before.split_whitespace().last()?.parse().ok()
    };
    Some((count(" passed")?, count(" failed")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(text: &str) -> String {
        let mut outcome = Outcome::default();
        text.lines().for_each(|line| outcome.line(line));
        outcome.to_string()
    }

    #[test]
    fn passed_and_failed_tests_of_several_test_programs_are_added_up() {
        let text = "test a ... ok\n\
            test result: ok. 12 passed; 0 failed; 0 ignored; 0 measured; 3 filtered out\n\
            test result: ok. 3 passed; 0 failed; 0 ignored";
        assert_eq!(summary(text), "15 passed, 0 failed\n");
        assert!(Outcome::default().is_empty());
    }

    #[test]
    fn ten_slowest_tests_are_listed_and_the_slowest_is_first() {
        let lines = (0..12).map(|number| format!("test t{number} ... ok <{number}.500s>\n"));
        let closing = summary(&lines.collect::<String>());
        let named: Vec<&str> = closing.lines().skip(1).take(SLOWEST).collect();
        assert_eq!(named[0], "   11.5  t11");
        assert_eq!(named[9], "    2.5  t2");
        assert!(!closing.contains("  t1\n"));
    }

    #[test]
    fn summary_of_a_test_run_has_the_output_of_failed_tests() {
        let text = "failures:\n\n---- a::b stdout ----\n\nError: no way\n\n\
            ---- c stdout ----\nleft: 1\n\nfailures:\n    a::b\n    c\n\n\
            test result: FAILED. 1 passed; 2 failed; 0 ignored";
        let closing = "== a::b failed:\nError: no way\n== c failed:\nleft: 1\n1 passed, 2 failed\n";
        assert_eq!(summary(text), closing);
    }

    #[test]
    fn output_of_a_failed_test_is_cut_to_its_last_40_lines() {
        let lines: String = (0..100).map(|line| format!("line {line}\n")).collect();
        let closing = summary(&format!("---- a stdout ----\n{lines}"));
        assert!(closing.contains("line 99\n") && closing.contains("line 60\n"));
        assert!(!closing.contains("line 59\n"));
    }
}
