//! Looks up names with busybox's `nslookup`, and reads the addresses in its output.

use std::collections::BTreeSet;

use anyhow::Result;

use super::cluster::Task;
use super::stage::{Stage, ensure};

/// Looks up `name` in a task's container again and again, until exactly the `expected` IPv4
/// addresses are found. If `expected` is empty, waits until the name is unknown. Prints `claim`
/// with the result, and fails at the time limit.
pub fn resolves(
    stage: &Stage,
    from: &Task,
    name: &str,
    claim: &str,
    expected: &BTreeSet<String>,
) -> Result<()> {
    let words = format!("nslookup -type=a {name}");
    stage
        .inside_until(from, &words, claim, |output| {
            let found = addresses(&output.stdout);
            if expected.is_empty() {
                ensure(output.shown().contains("can't find"), output.shown())?;
            }
            ensure(
                found == *expected,
                format!("{found:?} instead of {expected:?}"),
            )
        })
        .map(drop)
}

/// The addresses in the output of `nslookup` for the name. They follow the first line that begins
/// with `Name:`. The address before this line is that of the DNS server.
pub fn addresses(answer: &str) -> BTreeSet<String> {
    answer
        .lines()
        .skip_while(|line| !line.starts_with("Name:"))
        .filter(|line| line.starts_with("Address"))
        .filter_map(|line| line.rsplit(": ").next())
        .map(|address| address.trim().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_read_from_nslookup_output_leave_out_that_of_the_dns_server() {
        let answer = "Server:\t\t127.0.0.11\nAddress:\t127.0.0.11:53\n\nNon-authoritative answer:\n\
                      Name:\ttasks.web\nAddress: 10.0.10.3\nName:\ttasks.web\nAddress: 10.0.10.4\n";
        let expected = ["10.0.10.3", "10.0.10.4"].map(str::to_owned);
        assert_eq!(addresses(answer), BTreeSet::from(expected));
    }
}
