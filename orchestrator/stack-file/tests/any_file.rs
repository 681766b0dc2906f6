//! Every file is either read or refused. Checks the fuzzer's property with the fuzzer's own
//! examples, as they are and with a few random changes.

use std::path::Path;
use std::{fs, io, iter};

#[path = "../fuzz/env_property.rs"]
mod env_property;
#[path = "../fuzz/property.rs"]
mod property;

fn examples(folder: &str) -> io::Result<Vec<Vec<u8>>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fuzz")
        .join(folder);
    let files = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut files = files.collect::<io::Result<Vec<_>>>()?;
    files.sort();
    files.iter().map(fs::read).collect()
}

/// Changes a few bytes: takes some away, repeats some, writes others over them.
fn mangle(bytes: &mut Vec<u8>, dice: &mut impl FnMut(usize) -> usize) {
    const SIGNS: &[u8] = b"{}[]:,-&*!|>'\"%@`#?$ \n\t0~<=\\\x00\xff";
    for _ in 0..=dice(4) {
        let at = dice(bytes.len());
        let end = (at + dice(12)).min(bytes.len());
        match dice(3) {
            0 => drop(bytes.drain(at..end)),
            1 => {
                let again = bytes[at..end].to_vec();
                bytes.splice(at..at, again);
            }
            _ => bytes[at] = SIGNS[dice(SIGNS.len())],
        }
        if bytes.is_empty() {
            bytes.push(b'a');
        }
    }
}

/// How many of 4000 changed examples are read.
fn read_of_changed(folder: &str, check: fn(&[u8]) -> bool) -> io::Result<usize> {
    let mut state = 1_u64;
    let mut dice = |sides: usize| {
        // A linear congruential generator (Knuth, MMIX): the same files in every run.
        state = state.wrapping_mul(6_364_136_223_846_793_005);
        state = state.wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % sides
    };
    let examples = examples(folder)?;
    let files = iter::repeat_with(|| {
        let mut bytes = examples[dice(examples.len())].clone();
        mangle(&mut bytes, &mut dice);
        bytes
    });
    Ok(files.take(4_000).filter(|bytes| check(bytes)).count())
}

#[test]
fn example_files_are_read_and_written_unless_a_variable_is_missing() -> io::Result<()> {
    let files = examples("examples")?;
    let read = files.iter().filter(|example| property::check(example));
    // The one that needs a variable is refused.
    assert_eq!(read.count() + 1, files.len());
    let files = examples("env_examples")?;
    assert!(files.iter().all(|example| env_property::check(example)));
    Ok(())
}

#[test]
fn randomly_changed_example_files_are_read_or_refused() -> io::Result<()> {
    for read in [
        read_of_changed("examples", property::check)?,
        read_of_changed("env_examples", env_property::check)?,
    ] {
        assert!((200..3_800).contains(&read), "{read} of 4000 were read");
    }
    Ok(())
}
