//! Amounts: bytes, CPUs, ulimits and generic resources.

use std::str::FromStr;

use orch_api_types as api;

use super::FlagError;

/// A number of bytes; written with the binary suffixes `b k m g t p`, as `64m` or `1.5GiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bytes(pub u64);

impl FromStr for Bytes {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let invalid =
            || FlagError::new(format!("invalid size: '{text}' (examples: 512k, 64m, 1g)"));
        orch_units::parse_size(text).map(Self).ok_or_else(invalid)
    }
}

/// A number of bytes of swap; `-1` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SwapBytes(pub i64);

impl FromStr for SwapBytes {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        match text {
            "-1" => Ok(Self(-1)),
            // `Bytes` has no number that does not fit.
            _ => text.parse().map(|Bytes(bytes)| Self(bytes.cast_signed())),
        }
    }
}

/// CPUs in billionths, written as a decimal such as `0.5`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NanoCpus(pub u64);

impl FromStr for NanoCpus {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let invalid = || FlagError::new(format!("failed to parse {text} as a number of CPUs"));
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let fraction = fraction.trim_end_matches('0');
        if fraction.len() > 9 {
            return Err(FlagError::new(format!("value is too precise: {text}")));
        }
        let digits = |part: &str| part.chars().all(|c| c.is_ascii_digit());
        if (whole.is_empty() && fraction.is_empty()) || !digits(whole) || !digits(fraction) {
            return Err(invalid());
        }
        // The API counts them in 63 bits.
        let nanos: i64 = format!("{whole}{fraction:0<9}")
            .parse()
            .map_err(|_| invalid())?;
        Ok(Self(nanos.cast_unsigned()))
    }
}

/// `name=soft[:hard]`; `-1` means unlimited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ulimit {
    /// The limit's name, such as `nofile`.
    pub name: String,
    soft: i64,
    hard: i64,
}

const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

impl FromStr for Ulimit {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let invalid = || FlagError::new(format!("invalid ulimit argument: {text}"));
        let (name, limits) = text.split_once('=').ok_or_else(invalid)?;
        if !ULIMITS.contains(&name) {
            return Err(FlagError::new(format!("invalid ulimit type: {name}")));
        }
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        let soft: i64 = soft.parse().map_err(|_| invalid())?;
        let hard: i64 = hard.parse().map_err(|_| invalid())?;
        if hard != -1 && (soft == -1 || soft > hard) {
            return Err(FlagError::new(format!(
                "ulimit soft limit must be less than or equal to hard limit: {soft} > {hard}"
            )));
        }
        Ok(Self {
            name: name.to_owned(),
            soft,
            hard,
        })
    }
}

impl Ulimit {
    /// The API's shape.
    pub fn to_api(&self) -> api::Ulimit {
        api::Ulimit {
            name: self.name.clone(),
            soft: self.soft,
            hard: self.hard,
        }
    }
}

/// `kind=amount`, a discrete generic resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GenericResource {
    /// The resource's kind, such as `gpu`.
    pub kind: String,
    amount: u64,
}

impl FromStr for GenericResource {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let invalid = || {
            FlagError::new(format!(
                "invalid generic-resource format `{text}` expected `name=value`, value an integer"
            ))
        };
        let (kind, amount) = text.split_once('=').ok_or_else(invalid)?;
        let amount = amount.parse().map_err(|_| invalid())?;
        if kind.is_empty() {
            return Err(invalid());
        }
        Ok(Self {
            kind: kind.to_owned(),
            amount,
        })
    }
}

impl GenericResource {
    /// The API's shape.
    pub fn to_api(&self) -> api::GenericResource {
        api::GenericResource::counted(&self.kind, self.amount)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_amounts_accept_binary_suffixes() {
        assert_eq!("64m".parse(), Ok(Bytes(64 << 20)));
        assert_eq!("1.5GiB".parse(), Ok(Bytes(3 << 29)));
        assert_eq!("512".parse(), Ok(Bytes(512)));
        for text in ["", "m", "-1m", "1x", "1 1", "9999999999p"] {
            assert!(text.parse::<Bytes>().is_err(), "{text}");
        }
    }

    #[test]
    fn cpu_amount_is_read_exactly_and_refused_beyond_nine_decimals() {
        assert_eq!("0.1".parse(), Ok(NanoCpus(100_000_000)));
        assert_eq!("2".parse(), Ok(NanoCpus(2_000_000_000)));
        assert_eq!(".5".parse(), Ok(NanoCpus(500_000_000)));
        for text in ["", ".", "-1", "1e3", "0.0000000001", "a"] {
            assert!(text.parse::<NanoCpus>().is_err(), "{text}");
        }
    }

    #[test]
    fn ulimit_needs_a_known_name_and_a_soft_limit_within_the_hard_one() {
        let ulimit: Ulimit = "nofile=1024:2048".parse().unwrap();
        assert_eq!((ulimit.soft, ulimit.hard), (1024, 2048));
        for text in ["nofile", "bogus=1", "nofile=2:1", "nofile=a", "nofile=-1:5"] {
            assert!(text.parse::<Ulimit>().is_err(), "{text}");
        }
    }
}
