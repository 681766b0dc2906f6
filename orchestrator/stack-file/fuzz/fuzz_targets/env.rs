//! Reads files with variables, and inputs that are almost such files.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../env_property.rs"]
mod env_property;

fuzz_target!(|input: &[u8]| {
    env_property::check(input);
});
