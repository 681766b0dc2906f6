//! The web UI's list of events. Alike events share a line, and a file keeps the list over restarts.

use std::collections::VecDeque;
use std::path::Path;

use orch_core::base::ids::ClusterId;
use orchd_trust::durable;
use serde::{Deserialize, Serialize};

use super::events::Line;

/// Lines that are kept.
const LINES: usize = 2000;
/// After a pause of this many milliseconds, an event gets a new line. An hourly job keeps its line.
const GROUP_PAUSE: u64 = 2 * 3_600_000;

/// The lines of one cluster, each with a number that is never used again; the newest last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    cluster: Option<ClusterId>,
    lines: VecDeque<(u64, Line)>,
}

impl Journal {
    /// What `file` has about this cluster. A missing or damaged file counts as empty.
    pub fn load(file: &Path, cluster: ClusterId) -> Self {
        let cluster = Some(cluster);
        let bytes = std::fs::read(file).unwrap_or_default();
        let stored = serde_json::from_slice::<Self>(&bytes).ok();
        let stored = stored.filter(|stored| stored.cluster == cluster);
        stored.unwrap_or(Self {
            cluster,
            lines: VecDeque::new(),
        })
    }

    /// Replaces `file`.
    pub fn save(&self, file: &Path) -> std::io::Result<()> {
        durable::write(file, &serde_json::to_vec(self)?)
    }

    /// The lines with their numbers.
    pub fn lines(&self) -> impl Iterator<Item = &(u64, Line)> {
        self.lines.iter()
    }

    /// Adds an event. A line of alike ones moves to the end.
    pub fn add(&mut self, mut new: Line) {
        let number = self
            .lines
            .back()
            .map_or(0, |(last, _)| last.saturating_add(1));
        let is_alike = |(_, line): &(u64, Line)| {
            line.group == new.group && line.time.abs_diff(new.time) < GROUP_PAUSE
        };
        let position = self.lines.iter().rposition(is_alike);
        if let Some((_, old)) = position.and_then(|position| self.lines.remove(position)) {
            (new.since, new.count) = (old.since, old.count.saturating_add(1));
            if let (Some(earlier), Some(node)) = (&old.node, &new.node)
                && (old.spans_nodes || earlier != node)
            {
                new.text = new
                    .text
                    .replacen(&format!(" on {node}"), " on several nodes", 1);
                new.spans_nodes = true;
            }
            if old.name != new.name {
                new.name
                    .truncate(new.name.rfind('.').unwrap_or(new.name.len()));
            }
        }
        self.lines.push_back((number, new));
        if self.lines.len() > LINES {
            self.lines.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(group: &str, name: &str, minutes: u64) -> Line {
        Line {
            group: group.to_owned(),
            name: name.to_owned(),
            time: minutes * 60_000,
            since: minutes * 60_000,
            count: 1,
            ..Line::default()
        }
    }

    #[test]
    fn line_names_a_node_only_if_all_of_its_events_were_there() {
        let mut journal = Journal::default();
        let texts = ["n1", "n1", "n2", "n2"].map(|node| {
            journal.add(Line {
                text: format!("stopped on {node}"),
                node: Some(node.to_owned()),
                ..line("stops", "proxy", 0)
            });
            journal.lines().next().unwrap().1.text.clone()
        });
        assert_eq!(texts[..2], ["stopped on n1"; 2]);
        assert_eq!(texts[2..], ["stopped on several nodes"; 2]);
    }

    #[test]
    fn frequent_job_does_not_push_other_events_out() {
        let mut journal = Journal::default();
        journal.add(line("down", "n2", 0));
        for minute in 0..10 * LINES as u64 {
            journal.add(line("runs", &format!("job.{}", minute % 2), minute));
        }
        journal.add(line("down", "n2", 10 * LINES as u64));
        let lines = journal
            .lines()
            .map(|(_, line)| (line.name.as_str(), line.count));
        assert_eq!(
            Vec::from_iter(lines),
            [("n2", 1), ("job", 20_000), ("n2", 1)]
        );
    }

    #[test]
    fn file_gives_the_last_lines_back_but_only_to_the_same_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let (file, id) = (directory.path().join("events"), ClusterId::from_random);
        let mut journal = Journal::load(&file, id(1));
        (0..2 * LINES).for_each(|number| journal.add(line(&number.to_string(), "web", 0)));
        assert_eq!(journal.lines().count(), LINES);
        journal.save(&file).unwrap();
        assert_eq!(Journal::load(&file, id(1)), journal);
        assert_eq!(Journal::load(&file, id(2)).lines().count(), 0);
        std::fs::write(&file, "{\"lines\": [").unwrap();
        assert_eq!(Journal::load(&file, id(1)).lines().count(), 0);
    }
}
