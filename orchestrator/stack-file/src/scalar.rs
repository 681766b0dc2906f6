//! Values without quotes. Docker's clients parse numbers and format them again, so that a container
//! gets 8 for `010` and 1.1 for `1.10`. So does this module.

use std::borrow::Cow;

use super::tree::Value;

/// Parses a value without quotes.
pub(crate) fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        _ => Value::Text {
            text: number(text).unwrap_or_else(|| text.to_owned()),
            plain: true,
        },
    }
}

/// A value in quotes, which is always text.
pub(crate) fn quoted(text: Cow<'_, str>) -> Value {
    let text = text.into_owned();
    Value::Text { text, plain: false }
}

/// A number as Docker's clients write it; `None` if the text is not a number.
pub(crate) fn number(text: &str) -> Option<String> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    let digits = text.replace('_', "");
    integer(&digits).or_else(|| decimal(&digits))
}

fn integer(text: &str) -> Option<String> {
    let (sign, amount) = match text.strip_prefix('-') {
        Some(amount) => ("-", amount),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (radix, digits) = match amount.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &amount[2..]),
        [b'0', b'o' | b'O', ..] => (8, &amount[2..]),
        [b'0', b'b' | b'B', ..] => (2, &amount[2..]),
        [b'0', _, ..] => (8, &amount[1..]),
        _ => (10, amount),
    };
    // `from_str_radix` would accept a second sign.
    let digits = Some(digits).filter(|digits| !digits.starts_with(['+', '-']))?;
    let number = u64::from_str_radix(digits, radix).ok()?;
    let sign = if number == 0 { "" } else { sign };
    Some(format!("{sign}{number}"))
}

/// Like Go, with an exponent for numbers from 1e21 on and below 1e-4.
fn decimal(text: &str) -> Option<String> {
    let is_decimal = |c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.' | 'e' | 'E');
    let number: f64 = text.parse().ok().filter(|_| text.chars().all(is_decimal))?;
    if !number.is_finite() {
        return None;
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    Some(match exponent {
        -4..21 => number.to_string(),
        _ => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.unsigned_abs())
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_docker_writes_them() {
        for (text, written) in [
            ("010", "8"),
            ("08", "8"),
            ("0o14", "12"),
            ("0x1F", "31"),
            ("-0b11", "-3"),
            ("+02", "2"),
            ("-0", "0"),
            ("1_000", "1000"),
            ("1.10", "1.1"),
            (".5", "0.5"),
            ("1e3", "1000"),
            ("1e30", "1e+30"),
            ("1e-7", "1e-07"),
            ("12345678901234567890123", "1.2345678901234568e+22"),
            // These are not numbers.
            ("1.2.3", "1.2.3"),
            ("12:30", "12:30"),
            ("2001-01-01", "2001-01-01"),
            ("--5", "--5"),
            ("0x-5", "0x-5"),
            ("-", "-"),
            ("1e999", "1e999"),
            ("yes", "yes"),
            ("infinity", "infinity"),
        ] {
            let value = Value::Text {
                text: written.to_owned(),
                plain: true,
            };
            assert_eq!(plain(text), value, "{text}");
        }
    }
}
