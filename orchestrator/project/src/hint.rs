//! The commands that messages suggest.

/// The command that runs `words` on a project. Without `-p`, it would act on whichever project the
/// user's files name. `orchctl` adds the user's context and files when it prints the message.
pub fn compose(project: &str, words: &str) -> String {
    format!("orchctl compose -p {project} {words}")
}
