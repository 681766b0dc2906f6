//! The property that holds for every file with variables. The fuzzer and the tests check it.

use orch_stack_file::{EnvFiles, Source};

fn read(bytes: &[u8]) -> Option<EnvFiles> {
    let mut files = EnvFiles::default();
    let name = ".env";
    let environment = |name: &str| (name == "HOME").then(|| "/root".to_owned());
    match files.read(Source { name, bytes }, &environment) {
        Ok(()) => Some(files),
        Err(error) => {
            assert!(error.place.line > 0, "{error}");
            None
        }
    }
}

/// Reads a file, or refuses it. Checks that its values, written in quotes and read again, stay the
/// same. Returns whether it was read.
pub fn check(input: &[u8]) -> bool {
    let Some(files) = read(input) else {
        return false;
    };
    let mut written = String::new();
    for (name, value) in &files.values {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"");
        written += &format!("{name}=\"{}\"\n", value.replace('$', "\\$"));
    }
    // Values may have grown beyond what a file may have.
    if written.len() <= orch_stack_file::MAX_BYTES {
        let again = read(written.as_bytes()).map(|files| files.values);
        assert_eq!(again, Some(files.values));
    }
    true
}
