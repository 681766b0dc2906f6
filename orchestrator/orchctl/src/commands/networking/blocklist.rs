//! Reads blocklists in the forms in which they are published.

use std::io::Read;

use anyhow::{Context as _, Result, ensure};
use encoding_rs::{Encoding, UTF_8};
use orch_units::{is_bannable, parse_listed_range, show_range};
use serde_json::Value;

/// Leaves more than 250 bytes for each ban that a cluster can have.
const MAX_BYTES: usize = 64 << 20;

/// The entries of a blocklist.
#[derive(Debug, Default)]
pub struct Blocklist {
    pub ranges: Vec<String>,
    /// Valid ranges that cannot be banned, such as `::/8` in lists of bogons.
    pub skipped: Vec<String>,
}

impl Blocklist {
    /// Fails for a line of an unknown form, because the input may be an error page.
    pub fn read(input: impl Read) -> Result<Self> {
        let (mut input, mut bytes) = (input.take(MAX_BYTES as u64 + 1), Vec::new());
        input
            .read_to_end(&mut bytes)
            .context("cannot read the blocklist")?;
        ensure!(
            bytes.len() <= MAX_BYTES,
            "the blocklist is larger than {} MiB: split it",
            MAX_BYTES >> 20
        );
        let (text, mut list) = (decode(&bytes), Self::default());
        for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
            // Concatenated files have byte-order marks in the middle.
            let Some(entry) = entry(line.trim_start_matches('\u{feff}').trim()) else {
                continue;
            };
            let range = parse_listed_range(&entry).with_context(|| {
                let start = String::from_iter(entry.chars().take(60));
                format!(
                    "invalid range {start:?} in line {number} of the blocklist: expected one \
                     address or CIDR"
                )
            })?;
            match is_bannable(range) {
                true => list.ranges.push(show_range(range)),
                false => list.skipped.push(entry),
            }
        }
        Ok(list)
    }
}

/// Ranges are ASCII, so the encoding of comments does not matter. PowerShell writes UTF-16.
fn decode(bytes: &[u8]) -> String {
    // A tool that appends a line feed to UTF-16 leaves half a character.
    let is_wide = Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8);
    let half = if is_wide { bytes.len() % 2 } else { 0 };
    UTF_8.decode(&bytes[..bytes.len() - half]).0.into_owned()
}

/// The part of a line that must be a range; `None` for comments and metadata.
fn entry(line: &str) -> Option<String> {
    // Spamhaus has one object per line.
    if line.starts_with('{')
        && let Ok(record) = serde_json::from_str::<Value>(line)
    {
        let range = record["cidr"].as_str().unwrap_or(line);
        return (record["type"] != "metadata").then(|| range.to_owned());
    }
    let entry = line.split(['#', ';']).next()?.trim();
    let range = match entry.split_once(char::is_whitespace) {
        // IPsum adds the number of lists that have the address.
        Some((range, count)) if count.trim().parse::<u32>().is_ok() => range,
        Some(_) | None => entry,
    };
    (!range.is_empty()).then(|| range.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_forms_are_read_with_any_encoding_and_line_ending() {
        let json = r#"{"cidr":"203.0.113.0/24","sblid":"SBL1","rir":"apnic"}
                      {"cidr":"2001:db8::1/128","sblid":"SBL2","rir":null}
                      {"type":"metadata","timestamp":1,"records":2,"copyright":"(c) a; b"}"#;
        for list in [
            "#\n# firehol_level1\n#\n203.0.113.0/24\n\n 2001:DB8::1",
            "; Spamhaus DROP List\n203.0.113.0/24 ; SBL1\n2001:db8::1/128 ; SBL2\n",
            "# IP\tnumber of (black)lists\n203.0.113.7/24\t11\n\u{feff}2001:db8::1\t3\n",
            json,
        ] {
            for ending in ["\n", "\r\n", "\r"] {
                let text = format!("\u{feff}{}", list.replace('\n', ending));
                let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
                let latin1 = [b"# \xa9\n", list.as_bytes()].concat();
                for bytes in [text.as_bytes(), &utf16, &latin1] {
                    let ranges = Blocklist::read(bytes).unwrap().ranges;
                    assert_eq!(ranges, ["203.0.113.0/24", "2001:db8::1"], "{text}");
                }
            }
        }
    }

    #[test]
    fn range_that_cannot_be_banned_is_skipped() {
        let list = Blocklist::read(&b"::/8\n100::/8\n0.0.0.0/0\n0.0.0.0/8"[..]).unwrap();
        assert_eq!(list.ranges, ["100::/8", "0.0.0.0/8"]);
        assert_eq!(list.skipped, ["::/8", "0.0.0.0/0"]);
    }

    #[test]
    fn line_of_an_unknown_form_is_refused_with_its_number() {
        for line in [
            "<html>",
            "192.0.2.0\t192.0.2.255\t24",
            r#"{"asn":64500}"#,
            r#"{"cidr":"192."#,
        ] {
            let error = Blocklist::read(format!("192.0.2.1\r\n\r\n{line}").as_bytes()).unwrap_err();
            assert!(error.to_string().contains("in line 3 "), "{error}");
        }
    }

    #[test]
    fn list_can_fill_the_cluster_but_endless_input_is_refused() {
        let text = "2001:db8:1234::/48 ; SBL123456\n".repeat(orch_units::MAX_BANS);
        let list = Blocklist::read(text.as_bytes()).unwrap();
        assert_eq!(list.ranges.len(), orch_units::MAX_BANS);
        assert!(Blocklist::read(std::io::repeat(b'#')).is_err());
    }
}
