//! The property that holds for every compose file. The fuzzer and the tests check it.

use std::path::Path;

use orch_stack_file::{Diagnostic, Document, Options, Source, load};

/// Separates files, so that one input can be several.
const BETWEEN: &str = "\n#over\n";

fn read(files: &[&[u8]], interpolate: bool) -> Result<Document, Diagnostic> {
    let sources = files.iter().map(|bytes| Source {
        name: "compose.yml",
        bytes,
    });
    let options = Options {
        folder: Path::new("/srv"),
        variables: &|name| match name {
            "A" | "TAG" | "HOME" => Some(format!("/{name}")),
            "B" => Some(String::new()),
            _ => None,
        },
        interpolate,
    };
    load(&sources.collect::<Vec<_>>(), options)
}

/// Reads files, or refuses them with the place of the error. Checks that their content, written out
/// and read again, stays the same. Returns whether they were read.
pub fn check(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let files: Vec<&[u8]> = match std::str::from_utf8(input) {
        Ok(_) => text.split(BETWEEN).map(str::as_bytes).collect(),
        Err(_) => vec![input],
    };
    let mut all_read = true;
    for interpolate in [true, false] {
        match read(&files, interpolate) {
            Ok(document) => {
                let written = document.to_yaml();
                let again = read(&[written.as_bytes()], interpolate);
                let again = again.map(|document| document.to_yaml());
                assert_eq!(again.as_ref(), Ok(&written));
            }
            Err(error) => {
                assert!(error.place.line > 0 && error.place.column > 0, "{error}");
                all_read = false;
            }
        }
    }
    all_read
}
