//! Durations, sizes and digests in Docker's syntax. Flags, labels, compose files and API filters
//! all use these parsers, so a value that works in one place works in the others.

mod digest;
mod range;
mod size;

use std::time::Duration;

pub use digest::{Blob, Digest, InvalidDigest};
pub use ipnet::IpNet;
pub use range::{
    MAX_BANS, is_bannable, parse_ban_range, parse_listed_range, parse_range, show_range,
};
pub use size::{bytes_size, decimal_size};

/// Nanoseconds per unit.
const UNITS: [(&str, i64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// Parses a Go duration that is not negative, such as `1m30s` or `1.5h`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let nanos = parse_signed_nanos(text)?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

/// Parses a duration that may begin with weeks and days, such as `90d` or `1w2d12h`.
pub fn parse_long_duration(mut text: &str) -> Option<Duration> {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut total = Duration::ZERO;
    for (unit, length) in [('w', 7 * DAY), ('d', DAY)] {
        if let Some((number, rest)) = text.split_once(unit) {
            (total, text) = (total + length.checked_mul(number.parse().ok()?)?, rest);
        }
    }
    match text.is_empty() && !total.is_zero() {
        true => Some(total),
        false => Some(total + parse_duration(text)?),
    }
}

/// Parses a Go duration, which may be negative, into nanoseconds.
pub fn parse_signed_nanos(text: &str) -> Option<i64> {
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    let mut total: i64 = 0;
    loop {
        let (part, after) = take_part(rest)?;
        total = total.checked_add(part)?;
        if after.is_empty() {
            return Some(sign * total);
        }
        rest = after;
    }
}

/// Reads one `<decimal><unit>` and returns its nanoseconds and what follows it.
fn take_part(text: &str) -> Option<(i64, &str)> {
    let number_end = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, rest) = text.split_at(number_end);
    let unit_end = rest
        .find(|c: char| c.is_ascii_digit() || c == '.')
        .unwrap_or(rest.len());
    let (unit, after) = rest.split_at(unit_end);
    let scale = UNITS.iter().find(|(name, _)| *name == unit)?.1;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let whole: i64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let mut nanos = whole.checked_mul(scale)?;
    let mut place = scale;
    for digit in fraction.chars() {
        place /= 10;
        nanos = nanos.checked_add(i64::from(digit.to_digit(10)?) * place)?;
    }
    Some((nanos, after))
}

/// Parses a size such as `4096`, `64m` or `1.5GiB` into bytes. All suffixes are binary. The result
/// fits into 63 bits, as the Engine API requires.
pub fn parse_size(text: &str) -> Option<u64> {
    let number_end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, suffix) = text.split_at(number_end.unwrap_or(text.len()));
    let suffix = suffix.strip_prefix(' ').unwrap_or(suffix);
    let power = match suffix.to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 1,
        "m" | "mb" | "mib" => 2,
        "g" | "gb" | "gib" => 3,
        "t" | "tb" | "tib" => 4,
        "p" | "pb" | "pib" => 5,
        _ => return None,
    };
    let bytes = number.parse::<f64>().ok()? * 1024f64.powi(power);
    (bytes < 2f64.powi(63)).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_gos_syntax() {
        for (text, millis) in [("1m30s", 90_000), ("1.5s", 1_500), ("+2000us", 2), ("0", 0)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)));
        }
        for text in ["", "+", "30", "-1s", "1.2.3s", "1d", "9999999999h", "1é"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_are_binary_and_fit_into_63_bits() {
        for (text, bytes) in [("512", 512), ("1.5 GB", 3 << 29), ("8191p", 8191 << 50)] {
            assert_eq!(parse_size(text), Some(bytes));
        }
        for text in ["", "m", "-1m", "1e3", "8192p"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }
}
