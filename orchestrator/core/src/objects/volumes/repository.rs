//! A restic repository, as a secret describes it: one `NAME=VALUE` line for each variable.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

const REQUIRED: [&str; 2] = ["RESTIC_REPOSITORY", "RESTIC_PASSWORD"];
/// The variables of restic and its backends, by prefix. Others could change which code it runs.
const ALLOWED: [&str; 11] = [
    "RESTIC_",
    "AWS_",
    "AZURE_",
    "B2_",
    "GOOGLE_",
    "OS_",
    "ST_",
    "RCLONE_",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

/// restic's environment.
#[derive(Clone, PartialEq, Eq)]
pub struct Repository(BTreeMap<String, String>);

/// Identifies where a repository is, without revealing it or depending on its credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location(u64);

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Repository")
    }
}

impl Repository {
    /// Parses a secret. Errors name lines by number, because any of them may be a password.
    pub fn parse(content: &[u8]) -> Result<Self, String> {
        let mut variables = BTreeMap::new();
        for (line, number) in lines(&decode(content)?) {
            let line = line.strip_prefix("export ").unwrap_or(line);
            let (name, value) = line
                .split_once('=')
                .ok_or_else(|| format!("line {number} is not NAME=VALUE"))?;
            let name = name.trim().to_ascii_uppercase();
            if !is_allowed(&name) {
                let allowed = ALLOWED.join(", ");
                return Err(format!(
                    "the name in line {number} must begin with one of {allowed}"
                ));
            }
            variables.insert(name, unquoted(value.trim()).to_owned());
        }
        Self::from_variables(variables)
    }

    /// Fails if [`Self::parse`] takes a comment, a quote, an escape or a variable for a part of a
    /// value, where a shell would not. Stored files keep that meaning, so this is only for those
    /// that come into use.
    pub fn check_unambiguous(content: &[u8]) -> Result<(), String> {
        for (line, number) in lines(&decode(content)?) {
            let value = line.split_once('=').map_or("", |(_, value)| value);
            if let Some(what) = ambiguity(value) {
                return Err(format!(
                    "line {number} has {what}, which would become a part of the value: remove it. \
                     If it belongs there, as for a repository that was created with this line, \
                     enclose everything after \"=\" in quotes of a kind that it does not begin with"
                ));
            }
            if let Some(what) = expansion(value.trim()) {
                return Err(format!(
                    "line {number} has {what}, which orchd would take literally and a shell would \
                     not: write the value itself in single quotes, as in NAME='pa$ss'. For a \
                     repository that orchd has created with this line, keep every character of \
                     the value and change only the quotes"
                ));
            }
        }
        Ok(())
    }

    /// The repository with these [variables](Self::variables).
    pub fn from_variables(variables: BTreeMap<String, String>) -> Result<Self, String> {
        if !variables.keys().all(|name| is_allowed(name)) {
            return Err("it has a variable that is not restic's".to_owned());
        }
        let is_missing = |name: &&str| variables.get(*name).is_none_or(String::is_empty);
        match REQUIRED.into_iter().find(is_missing) {
            Some(name) => Err(format!("it has no line {name}=VALUE")),
            None => Ok(Self(variables)),
        }
    }

    /// The variables by name.
    pub fn variables(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// Whether it is a path, which each node may see differently.
    pub fn is_directory(&self) -> bool {
        let address = self.address();
        address.starts_with(['/', '.']) || !address.contains(':')
    }

    /// The FNV-1a hash of its address. It is stored, so it must never change.
    pub fn location(&self) -> Location {
        let address = self.address().trim_end_matches('/');
        let (scheme, rest) = address.split_once("://").unwrap_or((address, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        // A URL can have a user and a password.
        let host = authority.rsplit('@').next().unwrap_or_default();
        let text = [scheme, host, path].join("/");
        Location(text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        }))
    }

    fn address(&self) -> &str {
        let address = self.0.get("RESTIC_REPOSITORY").map_or("", String::as_str);
        address.strip_prefix("local:").unwrap_or(address)
    }
}

fn decode(content: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(content).ok();
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or("its encoding is not UTF-8: convert it, and create it again")?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n"))
}

/// The lines that are neither empty nor comments, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (&str, usize)> {
    let all = text.split(['\n', '\r']).map(str::trim).zip(1..);
    all.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
}

/// What the text after `=` has that its author may not count as a part of the value.
fn ambiguity(text: &str) -> Option<&'static str> {
    let value = text.trim();
    let is_comment = |rest: &str| rest.trim_start().starts_with('#');
    let has_comment = match value.chars().next()? {
        quote @ ('"' | '\'') => value.split(quote).skip(2).any(is_comment),
        _ => text.split(char::is_whitespace).skip(1).any(is_comment),
    };
    if has_comment {
        Some("a comment after its value")
    } else if value.starts_with(['"', '\'', '“', '‘', '„']) && unquoted(value) == value {
        Some("a typographic quote or one that does not enclose its whole value")
    } else {
        None
    }
}

/// What a shell or Compose would replace in a value. Both leave one in single quotes alone.
fn expansion(value: &str) -> Option<&'static str> {
    let inner = unquoted(value);
    let is_quoted = inner != value;
    if is_quoted && value.starts_with('\'') {
        None
    } else if inner.contains('\\') {
        Some("a backslash")
    } else if inner.contains('`') || inner.strip_suffix('$').unwrap_or(inner).contains('$') {
        Some("a \"$\" or a backtick")
    } else {
        None
    }
}

fn is_allowed(name: &str) -> bool {
    ALLOWED.iter().any(|prefix| name.starts_with(prefix))
}

fn unquoted(value: &str) -> &str {
    let within = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "RESTIC_REPOSITORY=/srv/backups\nRESTIC_PASSWORD=a#b=ü\n";

    #[test]
    fn secret_means_the_same_however_an_editor_saves_it() {
        let clean = Repository::parse(CLEAN.as_bytes()).unwrap();
        assert_eq!(clean.variables()["RESTIC_PASSWORD"], "a#b=ü");
        for text in [
            &format!("\u{feff}{}", CLEAN.replace('\n', "\r\n")),
            &CLEAN.replace('\n', "\r"),
            "# offsite\nexport restic_repository='/srv/backups'\n\nRESTIC_PASSWORD = \"a#b=ü\"",
        ] {
            assert_eq!(Repository::parse(text.as_bytes()).as_ref(), Ok(&clean));
        }
    }

    #[test]
    fn ambiguous_value_is_refused_but_keeps_its_meaning_and_can_be_quoted() {
        let file = |value: &str| format!("{CLEAN}RESTIC_PASSWORD={value}").into_bytes();
        for value in [
            "pw # vault",
            "pw\t#",
            " # none",
            "\"pw\" # it's in the \"vault\".",
            "'pw'#x",
            "\"pw\";",
            "'pw",
            "“pw”",
        ] {
            let error = Repository::check_unambiguous(&file(value)).unwrap_err();
            assert!(error.contains("line 3") && !error.contains("pw"), "{error}");
            let stored = Repository::parse(&file(value)).unwrap();
            assert_eq!(stored.variables()["RESTIC_PASSWORD"], value.trim());
            let quote = if value.starts_with('"') { '\'' } else { '"' };
            let quoted = file(&format!("{quote}{}{quote}", value.trim()));
            assert_eq!(Repository::check_unambiguous(&quoted), Ok(()), "{value}");
            assert_eq!(Repository::parse(&quoted), Ok(stored));
        }
        assert!(Repository::check_unambiguous(&file("'pw' # in the 'vault'")).is_err());
        for value in ["#pw", "p#w", "two words", "it's", "'#pw'", ""] {
            assert_eq!(Repository::check_unambiguous(&file(value)), Ok(()));
        }
    }

    #[test]
    fn escape_or_variable_is_refused_but_keeps_its_meaning_and_can_be_quoted() {
        let file = |value: &str| format!("{CLEAN}RESTIC_PASSWORD={value}").into_bytes();
        for password in [
            r"pw\$x", r#"pw\"x"#, r"pw\x", "pw$x", "pw${X}", "pw$$", "pw`x`",
        ] {
            let single = file(&format!("'{password}'"));
            assert_eq!(Repository::check_unambiguous(&single), Ok(()));
            let meant = Repository::parse(&single).unwrap();
            assert_eq!(meant.variables()["RESTIC_PASSWORD"], password);
            for old in [file(password), file(&format!("\"{password}\""))] {
                let error = Repository::check_unambiguous(&old).unwrap_err();
                assert!(error.contains("line 3") && error.contains("single quotes"));
                assert!(!error.contains("pw"), "{error}");
                assert_eq!(Repository::parse(&old).as_ref(), Ok(&meant));
            }
        }
        assert_eq!(Repository::check_unambiguous(&file("pw$")), Ok(()));
    }

    #[test]
    fn location_depends_on_the_address_but_not_on_credentials() {
        let location = |address: &str| {
            let secret = format!("RESTIC_REPOSITORY={address}\nRESTIC_PASSWORD={address}");
            Repository::parse(secret.as_bytes()).unwrap().location()
        };
        for (first, second, is_same) in [
            ("/srv/a", "local:/srv/a/", true),
            ("rest:https://u:old@h/a/", "rest:https://u:new@h/a", true),
            ("/srv/a", "/srv/b", false),
            ("s3:https://h/a@x", "s3:https://h/b@x", false),
            ("sftp:u@h:a", "sftp:v@h:a", false),
        ] {
            assert_eq!(location(first) == location(second), is_same, "{first}");
        }
        assert_eq!(location("/srv/a"), Location(0x13ea_ceb9_545a_f305));
    }

    #[test]
    fn faults_are_named_without_the_content() {
        let utf16: Vec<u8> = CLEAN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (content, cause) in [
            (&utf16[..], "not UTF-8"),
            (b"RESTIC_REPOSITORY=x\r\nhunter2", "line 2 is not"),
            (b"hunter2=x", "line 1 must begin"),
            (b"RESTIC_REPOSITORY=hunter2", "no line RESTIC_PASSWORD"),
        ] {
            let error = Repository::parse(content).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
