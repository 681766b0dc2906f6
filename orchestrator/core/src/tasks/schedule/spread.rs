//! The order in which nodes get the tasks of one request.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::Preference;
use super::rank::Rank;
use crate::objects::Node;

/// The nodes that can take a task, as a tree of the labels over which tasks are spread.
#[derive(Debug)]
pub(super) enum Spread {
    /// The nodes, if no label is left.
    Nodes(BinaryHeap<Reverse<Rank>>),
    /// One branch for each value of a label; nodes without it have one too.
    Branches {
        /// The branches that can take more tasks: the number of the service's tasks there, the
        /// fullness of its best node, and the branch's index.
        order: BinaryHeap<Reverse<(u64, i64, usize)>>,
        /// The content of each branch.
        below: Vec<Spread>,
    },
}

impl Spread {
    /// Spreads over the first label, within each value over the next, and so on.
    pub(super) fn over<'a>(
        preferences: &[Preference],
        nodes: Vec<Rank>,
        node: &impl Fn(usize) -> &'a Node,
    ) -> Self {
        let Some((label, further)) = preferences.split_first() else {
            return Self::Nodes(nodes.into_iter().map(Reverse).collect());
        };
        let mut values = BTreeMap::<&str, Vec<Rank>>::new();
        for rank in nodes {
            let value = label.value(node(rank.index));
            values.entry(value).or_default().push(rank);
        }
        let order = values.values().enumerate().map(|(branch, nodes)| {
            let tasks = nodes.iter().map(|rank| rank.of_service).sum();
            let fullness = nodes.iter().map(|rank| rank.fullness).min();
            Reverse((tasks, fullness.unwrap_or(0), branch))
        });
        Self::Branches {
            order: order.collect(),
            below: values
                .into_values()
                .map(|nodes| Self::over(further, nodes, node))
                .collect(),
        }
    }

    /// Gives a task to the best node, if there is one. `give` assigns it and returns the node's new
    /// rank, or `None` if the node can take no more.
    pub(super) fn take(&mut self, give: &mut dyn FnMut(usize) -> Option<Rank>) {
        match self {
            Self::Nodes(nodes) => {
                if let Some(Reverse(best)) = nodes.pop() {
                    nodes.extend(give(best.index).map(Reverse));
                }
            }
            Self::Branches { order, below } => {
                let Some(Reverse((tasks, fullness, branch))) = order.pop() else {
                    return;
                };
                if let Some(spread) = below.get_mut(branch) {
                    spread.take(give);
                    if !spread.is_full() {
                        order.push(Reverse((tasks + 1, fullness, branch)));
                    }
                }
            }
        }
    }

    fn is_full(&self) -> bool {
        match self {
            Self::Nodes(nodes) => nodes.is_empty(),
            Self::Branches { order, .. } => order.is_empty(),
        }
    }
}
