//! Why a task does not run, in a few words.

use super::image::short_image;
use super::text::printable;

/// Messages of engines and registries for a missing image, with plain words for each.
const NO_IMAGE: [(&str, &str); 3] = [
    ("No such image", "image not found"),
    ("manifest unknown", "image not found"),
    ("pull access denied", "image not found, or it needs a login"),
];

/// An engine's error in one line: plain words for usual causes, and at most `length` characters of
/// others. `image` is that of the task, or empty if it is not known.
pub fn in_short(error: &str, image: &str, length: usize) -> String {
    let line = printable(&error.split_whitespace().collect::<Vec<_>>().join(" "));
    // containerd ends errors with this if they have no kind of their own.
    let line = line.strip_suffix(": unknown").unwrap_or(&line);
    let reason = NO_IMAGE.iter().find(|(said, _)| line.contains(said));
    if let Some((_, reason)) = reason.filter(|_| !image.is_empty()) {
        return format!("{reason}: {}", short_image(image));
    }
    if let Some(command) = missing_command(line) {
        return format!("command not found: {command}");
    }
    if let Some((_, folder)) = line.split_once("bind source path does not exist: ") {
        return format!("no such directory on the host: {folder}");
    }
    if let Some(registry) = unreached_registry(line) {
        return format!("cannot pull from unreachable registry: {registry}");
    }
    cause(line, length)
}

/// The command that `runc` did not find: `exec: "NAME": executable file not found in $PATH`, or for
/// a path `exec: "PATH": stat PATH: no such file or directory`.
fn missing_command(line: &str) -> Option<&str> {
    let (_, command) = line.split_once("exec: \"")?;
    let (command, reason) = command.split_once("\": ")?;
    let is_missing = ["executable file not found", "no such file or directory"]
        .iter()
        .any(|words| reason.contains(words));
    is_missing.then_some(command)
}

/// The registry that an engine did not reach: `Get "https://NAME/v2/": dial tcp ...`. containerd
/// sends `Head`.
fn unreached_registry(line: &str) -> Option<&str> {
    let (request, _) = line.split_once("\": dial tcp")?;
    let (_, address) = request.rsplit_once(" \"http")?;
    let (_, name) = address.split_once("://")?;
    name.split_once("/v2/").map(|(name, _)| name)
}

/// The end of an error, because engines put the cause last. If even its last part is too long, the
/// first characters.
fn cause(line: &str, length: usize) -> String {
    let fits = |text: &&str| text.chars().count() < length;
    if line.chars().count() <= length {
        return line.to_owned();
    }
    let mut ends = line.match_indices(": ").map(|(at, _)| &line[at + 2..]);
    match ends.find(fits) {
        Some(end) => format!("…{end}"),
        None => line.chars().take(length - 1).chain(['…']).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages of engine 20.10 and its registries.
    #[test]
    fn common_engine_errors_are_shown_in_plain_words() {
        let runc = "failed to create shim task: OCI runtime create failed: runc create failed: \
                    unable to start container process: exec: ";
        let cases = [
            (
                format!("{runc}\"run-me\": executable file not found in $PATH: unknown"),
                "command not found: run-me",
            ),
            (
                format!("{runc}\"/app/x\": stat /app/x: no such file or directory: unknown"),
                "command not found: /app/x",
            ),
            (
                "pull access denied for web, repository does not exist or may require 'docker \
                 login': denied: requested access to the resource is denied"
                    .to_owned(),
                "image not found, or it needs a login: web:1",
            ),
            (
                "manifest for web:1 not found: manifest unknown: manifest unknown".to_owned(),
                "image not found: web:1",
            ),
            ("No such image: web:1".to_owned(), "image not found: web:1"),
            (
                "invalid mount config for type \"bind\": bind source path does not exist: /srv/a"
                    .to_owned(),
                "no such directory on the host: /srv/a",
            ),
            (
                "Get \"https://registry.example:5000/v2/\": dial tcp: lookup registry.example on \
                 192.0.2.1:53: read: connection refused"
                    .to_owned(),
                "cannot pull from unreachable registry: registry.example:5000",
            ),
            (
                "failed to resolve reference \"docker.io/library/web:1\": failed to do request: \
                 Head \"https://registry-1.docker.io/v2/library/web/manifests/1\": dial tcp: \
                 lookup registry-1.docker.io on 192.0.2.1:53: read: connection refused"
                    .to_owned(),
                "cannot pull from unreachable registry: registry-1.docker.io",
            ),
            (
                "task: non-zero exit (1)\n".to_owned(),
                "task: non-zero exit (1)",
            ),
            (
                format!("{runc}\"/etc/passwd\": permission denied: unknown"),
                "…runc create failed: unable to start container process: exec: \"/etc/passwd\": permission denied",
            ),
        ];
        for (error, words) in cases {
            assert_eq!(in_short(&error, "web:1", 100), words, "{error}");
        }
    }

    #[test]
    fn unknown_engine_errors_are_shortened_to_their_cause() {
        for error in ["é".repeat(500), format!("{}: end", "é".repeat(500))] {
            assert!(in_short(&error, "", 30).chars().count() <= 30);
        }
        let exit = "task: non-zero exit (137): out of memory";
        assert_eq!(in_short(exit, "", 30), "…out of memory");
        assert_eq!(in_short("", "", 30), "");
    }
}
