//! The files of a copy that a later pass has written, and that are not known to equal the source's.
//!
//! A file leaves this set only when both ends have had the same digest. If a task changes it after
//! that, it is a suspect of a later pass, and enters the set again. So the copy is verified when
//! the set is empty after the final pass.

use std::collections::BTreeSet;

use orch_core::objects::Content;

use super::digest::Digest;

/// Paths below `_data`.
#[derive(Debug, Default)]
pub(crate) struct Unverified(BTreeSet<Vec<u8>>);

/// What the two ends have at one path.
#[derive(Debug)]
pub(crate) struct Comparison {
    pub path: Content,
    pub source: Digest,
    pub copy: Digest,
}

impl Unverified {
    pub(crate) fn add(&mut self, paths: impl IntoIterator<Item = Vec<u8>>) {
        self.0.extend(paths);
    }

    pub(crate) fn paths(&self) -> Vec<Content> {
        self.0.iter().cloned().map(Content).collect()
    }

    /// Forgets the files that are equal. Returns those that differ although no task has changed
    /// them. While tasks run, a file that only the copy has was probably just deleted.
    pub(crate) fn settle(&mut self, comparisons: Vec<Comparison>, is_final: bool) -> Vec<Content> {
        let mut damaged = Vec::new();
        for Comparison { path, source, copy } in comparisons {
            if source == copy && source != Digest::Changed {
                self.0.remove(&path.0);
            } else if is_final || matches!(source, Digest::File(_)) {
                damaged.push(path);
            }
        }
        damaged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Verdict {
        Verified,
        Later,
        Damaged,
    }

    fn verdict(source: Digest, copy: Digest, is_final: bool) -> Verdict {
        let (mut unverified, path) = (Unverified::default(), Content(b"file".to_vec()));
        unverified.add([path.0.clone()]);
        let damaged = unverified.settle(vec![Comparison { path, source, copy }], is_final);
        match (unverified.paths().len(), damaged.len()) {
            (0, 0) => Verdict::Verified,
            (1, 0) => Verdict::Later,
            (1, 1) => Verdict::Damaged,
            counts => panic!("{counts:?}"),
        }
    }

    #[test]
    fn only_equal_files_are_verified_and_the_final_pass_postpones_none() {
        use Digest::{Changed, NoFile};
        use Verdict::{Damaged, Later, Verified};
        let (one, other) = (Digest::File([1; 16]), Digest::File([2; 16]));
        for (source, copy, while_tasks_run, in_final_pass) in [
            (one, one, Verified, Verified),
            (NoFile, NoFile, Verified, Verified),
            (one, other, Damaged, Damaged),
            (one, NoFile, Damaged, Damaged),
            (NoFile, one, Later, Damaged),
            (Changed, one, Later, Damaged),
            (Changed, Changed, Later, Damaged),
        ] {
            let found = [false, true].map(|is_final| verdict(source, copy, is_final));
            assert_eq!(
                found,
                [while_tasks_run, in_final_pass],
                "{source:?} {copy:?}"
            );
        }
    }
}
