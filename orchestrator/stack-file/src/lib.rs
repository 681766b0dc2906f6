//! Reads compose files into one tree: variables are filled in, short forms are converted to long
//! ones, paths are absolute, and several files are merged. Every value has its place in the file,
//! so that errors can name it.
//!
//! Pure: texts and variables come from the caller. What the keys mean to a cluster is not known
//! here ([`Fields`] lets others read them). The format is that of <https://compose-spec.io>; where
//! the specification is open, files mean the same as to `docker stack`.

mod env_files;
mod fields;
mod interpolate;
mod libyaml;
mod long_form;
mod merge;
mod paths;
mod scalar;
#[cfg(test)]
mod tests;
mod tree;
mod types;
mod write;
mod yaml;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

pub use env_files::EnvFiles;
pub use fields::Fields;
pub use interpolate::variables_without_default;
pub use tree::{Diagnostic, Map, Node, Place, Value};
pub use yaml::MAX_BYTES;

use interpolate::Interpolation;

/// A file and its content.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// Its name in diagnostics.
    pub name: &'a str,
    /// The content of the file.
    pub bytes: &'a [u8],
}

/// Returns the value of a variable.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// How files are read.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// The folder that relative paths start from, as an absolute path.
    pub folder: &'a Path,
    /// The values for `${NAME}`; `HOME` is also the value of `~`.
    pub variables: Variables<'a>,
    /// Whether variables are filled in; otherwise they stay as they are.
    pub interpolate: bool,
}

/// The merged content of several files.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// All of it: a map, or null if the files are empty.
    pub root: Node,
    /// Variables without a value, and where each is used first.
    pub unset: BTreeMap<String, Place>,
    /// Parts of the files that are ignored, as they are by Docker.
    pub warnings: Vec<Diagnostic>,
    /// Whether variables were filled in, so that `$` is only a character.
    pub interpolated: bool,
}

impl Document {
    /// Writes a file with the same meaning.
    pub fn to_yaml(&self) -> String {
        write::to_yaml(&self.root, self.interpolated)
    }
}

/// Decodes a text file of a user, and removes its byte-order mark.
///
/// # Errors
///
/// The first place that is not UTF-8, or UTF-16 with a mark; also if the file is larger than
/// [`MAX_BYTES`].
pub fn text_of(source: Source<'_>) -> Result<String, Diagnostic> {
    yaml::text(&Arc::from(source.name), source.bytes)
}

/// Parses one file as it is: variables, paths and short forms stay as they are written.
///
/// # Errors
///
/// The first syntax error, with its place.
pub fn parse(source: Source<'_>) -> Result<Node, Diagnostic> {
    Ok(yaml::load(source.name, source.bytes)?.0)
}

/// Reads files and merges them; later ones override earlier ones.
///
/// # Errors
///
/// The first error, with its place.
pub fn load(sources: &[Source<'_>], options: Options<'_>) -> Result<Document, Diagnostic> {
    let mut interpolation = Interpolation::new(options.variables);
    let mut whole = Node::null(Place::default());
    let mut warnings = Vec::new();
    for source in sources {
        let (mut root, ignored) = yaml::load(source.name, source.bytes)?;
        warnings.extend(ignored);
        // The user's own sections only define anchors, which are resolved by now.
        if let Some(root) = root.as_map_mut() {
            root.retain(|key, _| !key.starts_with("x-"));
        }
        if options.interpolate {
            interpolation.fill(&mut root)?;
        }
        long_form::write_out(&mut root, &mut warnings)?;
        paths::complete(&mut root, options.folder, options.variables);
        types::complete(&mut root);
        whole = merge::files(whole, root);
    }
    Ok(Document {
        root: whole,
        unset: interpolation.unset,
        warnings,
        interpolated: options.interpolate,
    })
}
