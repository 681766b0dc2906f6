//! How the writer of a snapshot is related to a cluster.

/// Who has made a snapshot, as a cluster sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The cluster, since its last restore.
    Own,
    /// A cluster that it was restored from.
    Inherited,
    /// A cluster that was restored from it.
    Descendant,
    /// Another cluster that was restored from one of its predecessors.
    Sibling,
    /// An unrelated cluster, or not orchd.
    Foreign,
}

impl Relation {
    /// Its name for users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Inherited => "inherited",
            Self::Descendant => "descendant",
            Self::Sibling => "sibling",
            Self::Foreign => "foreign",
        }
    }

    pub(super) const fn author(self) -> &'static str {
        match self {
            Self::Own => "this cluster",
            Self::Inherited => "the cluster that this one was restored from",
            Self::Descendant => "a restored copy of this cluster",
            Self::Sibling => "another restored copy of the same cluster",
            Self::Foreign => "another cluster",
        }
    }
}
