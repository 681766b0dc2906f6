//! `--detach-keys`: the keys that leave a terminal while its process goes on.

use std::str::FromStr;

use super::FlagError;

/// A sequence of keys such as `ctrl-p,ctrl-q`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    /// As the engine takes it.
    pub text: String,
    /// As a terminal sends it; never empty.
    pub bytes: Vec<u8>,
}

impl FromStr for DetachKeys {
    type Err = FlagError;

    /// An empty text means docker's default.
    fn from_str(text: &str) -> Result<Self, FlagError> {
        let text = if text.is_empty() {
            "ctrl-p,ctrl-q"
        } else {
            text
        };
        Ok(Self {
            text: text.to_owned(),
            bytes: text.split(',').map(byte).collect::<Result<_, _>>()?,
        })
    }
}

fn byte(key: &str) -> Result<u8, FlagError> {
    match key.as_bytes() {
        [byte] => Ok(*byte),
        b"DEL" => Ok(0x7f),
        [
            b'c',
            b't',
            b'r',
            b'l',
            b'-',
            byte @ (b'a'..=b'z' | b'@' | b'['..=b'_'),
        ] => Ok(byte & 0x1f),
        _ => Err(FlagError::new(format!(
            "unknown key \"{key}\": use a character, or ctrl- with one of a-z @ [ \\ ] ^ _"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_become_the_bytes_that_a_terminal_sends() {
        let bytes = |text: &str| text.parse().map(|keys: DetachKeys| keys.bytes);
        assert_eq!(bytes(""), Ok(vec![16, 17]));
        assert_eq!(bytes("ctrl-@,ctrl-a,ctrl-[,ctrl-_"), Ok(vec![0, 1, 27, 31]));
        assert_eq!(bytes("x,DEL"), Ok(vec![b'x', 127]));
        for wrong in ["ctrl-", "ctrl-1", "ctrl-A", "a,", "ab", "ä"] {
            assert!(bytes(wrong).is_err(), "{wrong}");
        }
    }
}
