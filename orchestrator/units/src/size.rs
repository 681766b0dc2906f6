//! Prints sizes as Docker does (go-units).

/// `1.944GiB`: four significant digits, binary units.
pub fn bytes_size(bytes: i64) -> String {
    const UNITS: [&str; 9] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB", "ZiB", "YiB"];
    scaled(bytes as f64, 1024.0, &UNITS, 4)
}

/// `1.23kB`: three significant digits, decimal units.
pub fn decimal_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    scaled(bytes as f64, 1000.0, &UNITS, 3)
}

fn scaled(mut amount: f64, step: f64, units: &[&str], digits: usize) -> String {
    let mut unit = 0;
    while amount >= step && unit + 1 < units.len() {
        amount /= step;
        unit += 1;
    }
    let whole_digits = if amount < 1.0 {
        1
    } else {
        amount.log10().floor() as usize + 1
    };
    let decimals = digits.saturating_sub(whole_digits);
    let text = format!("{amount:.decimals$}");
    let text = if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text.as_str()
    };
    format!("{text}{}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_sizes_are_printed_with_four_significant_digits() {
        for (bytes, text) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1KiB"),
            (2_087_362_560, "1.944GiB"),
            (25_216_790_528, "23.48GiB"),
            (67_108_864, "64MiB"),
        ] {
            assert_eq!(bytes_size(bytes), text);
        }
    }
}
