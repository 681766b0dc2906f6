//! Tells users of a plain `cargo test` about the suites that it leaves out.

#[expect(clippy::print_stderr, reason = "the message is this program's purpose")]
fn main() {
    eprintln!(
        "\n`cargo test` runs the tests that need no privileges. Run the others as root:\n\
         \n    cargo xtask test          also the packet tests and the main scenarios\
         \n    cargo xtask test gate     what else CI runs\
         \n    cargo xtask test --help   lists all suites\n"
    );
}
