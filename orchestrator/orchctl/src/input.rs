//! What the user gives a running command: answers to questions, and small files.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use orch_stack_file::MAX_BYTES;

use crate::output;

/// Asks for a secret that the terminal does not show. Without a terminal it is the first line of
/// stdin.
pub fn secret(prompt: &str) -> io::Result<String> {
    if io::stdin().is_terminal() {
        return rpassword::prompt_password(prompt);
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}

/// Asks a question that only `y` or `yes` agrees to.
pub fn agreed(question: &str) -> io::Result<bool> {
    output::print(question)?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Reads a secret, a config or a file with settings. Stops early if it is far too large for that.
pub fn read_small(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_BYTES {
        let words = format!("the file is larger than {} MiB", MAX_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, words));
    }
    Ok(bytes)
}

/// [`read_small`] for a path.
pub fn read_small_file(path: &Path) -> io::Result<Vec<u8>> {
    read_small(File::open(path)?)
}

/// Adds the cluster's limits to the error about a secret or config that is too large to be read.
pub fn with_stored_limits(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::FileTooLarge {
        return error;
    }
    let words = format!("{error}, but the limit is 500 KiB for a secret and 1000 KiB for a config");
    io::Error::new(error.kind(), words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_secret_is_refused_with_the_limit() {
        let error = with_stored_limits(read_small(io::repeat(0)).unwrap_err());
        assert!(error.to_string().contains("500 KiB"), "{error}");
    }
}
