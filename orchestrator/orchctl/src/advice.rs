//! Builds the commands that messages suggest, so that they act on the same cluster and project as
//! the command that prints them.

#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use orch_project::hint;

const PROGRAM: &str = "orchctl ";
/// What precedes a suggested command in a message.
const OPENINGS: [&str; 4] = ["\"", "`", "\n  ", "&& "];

static INVOCATION: OnceLock<Invocation> = OnceLock::new();
/// The project of the running command, once its files or flags have named it.
static PROJECT: OnceLock<String> = OnceLock::new();

/// How the running command has selected its cluster and its project, as words of a command line.
#[derive(Debug, Default)]
pub struct Invocation {
    /// The flags before the noun.
    pub connection: Vec<String>,
    /// `None` unless the command is `compose`.
    pub project: Option<ProjectWords>,
}

/// The flags that select a project.
#[derive(Debug, Default)]
pub struct ProjectWords {
    /// All but the name.
    pub files: Vec<String>,
    /// The name, unless it comes from the files.
    pub name: Option<String>,
}

/// Makes all later hints repeat these flags.
pub fn remember(invocation: Invocation) {
    if let Some(name) = invocation.given_name() {
        remember_project(name);
    }
    INVOCATION.get_or_init(|| invocation);
}

/// Records which project the files of the running command define.
pub fn remember_project(name: &str) {
    PROJECT.get_or_init(|| name.to_owned());
}

/// The `compose` command that runs `words` on the project of the running command.
pub fn compose(words: &str) -> String {
    let plain = Invocation::default();
    let invocation = INVOCATION.get().unwrap_or(&plain);
    invocation.compose(invocation.given_name(), words)
}

/// Adds the flags of the running command to the hints in a text, such as a message of the leader.
pub fn complete(text: &str) -> String {
    match INVOCATION.get() {
        Some(invocation) => invocation.complete(text, PROJECT.get().map(String::as_str)),
        None => text.to_owned(),
    }
}

/// One word of a shell's command line.
pub fn quote(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "@%+=:,./_-".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    // Messages put double quotes around the whole command.
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Each word, followed by a space.
fn spaced(words: &[String]) -> String {
    words.iter().map(|word| quote(word) + " ").collect()
}

impl Invocation {
    fn given_name(&self) -> Option<&str> {
        self.project.as_ref()?.name.as_deref()
    }

    /// The name comes last, so that [`Self::complete`] leaves the result alone.
    fn compose(&self, name: Option<&str>, words: &str) -> String {
        let connection = spaced(&self.connection);
        let files = self.project.as_ref().map(|project| spaced(&project.files));
        let name = name.map(|name| format!("-p {} ", quote(name)));
        let flags = files.unwrap_or_default() + &name.unwrap_or_default();
        format!("{PROGRAM}{connection}compose {flags}{words}")
    }

    /// The files belong only to `project`. Outside of `compose`, other hints than those about
    /// projects stay as they are, because some of them are meant for another machine.
    fn complete(&self, text: &str, project: Option<&str>) -> String {
        let text = match project {
            Some(name) => text.replace(&hint::compose(name, ""), &self.compose(project, "")),
            None => text.to_owned(),
        };
        let mut completed = String::new();
        for (index, part) in text.split(PROGRAM).enumerate() {
            if index > 0 {
                let is_hint = OPENINGS.iter().any(|opening| completed.ends_with(opening));
                completed += PROGRAM;
                if is_hint && self.lacks_connection(part) {
                    completed += &spaced(&self.connection);
                }
            }
            completed += part;
        }
        completed
    }

    fn lacks_connection(&self, words: &str) -> bool {
        let uses_daemon = words.starts_with(char::is_alphabetic) && !words.starts_with("context ");
        uses_daemon && (self.project.is_some() || words.starts_with("compose "))
    }
}
