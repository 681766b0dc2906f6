//! The CPU and memory of nodes and services in the last hour.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use orch_api_types::orch;
use serde::Serialize;

/// Time between two points.
pub const STEP: Duration = Duration::from_secs(60);
const POINTS: usize = 60;
/// Services that have a curve: those that use the most memory. Each takes 1 kB.
const SERVICES: usize = 2000;

/// One point for each minute, the newest last. `None` if the figure was unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Curve {
    /// In thousandths of a CPU.
    cpu: VecDeque<Option<u32>>,
    /// In KiB.
    memory: VecDeque<Option<u32>>,
}

/// The curves by the ID of their node or service.
#[derive(Debug, Clone, Default)]
pub struct Curves(pub BTreeMap<String, Curve>);

impl Curves {
    /// Adds a point to each curve, and drops those of objects that are gone.
    pub fn add(&mut self, mut usage: orch::Usage) {
        let has_curve = |id: &String| self.0.contains_key(id);
        usage
            .services
            .retain(|of| of.memory.is_some() || of.cpu.is_some() || has_curve(&of.id));
        usage
            .services
            .sort_by_key(|of| std::cmp::Reverse(of.memory));
        let services = usage.services.into_iter().take(SERVICES);
        let nodes = usage.nodes.into_iter().map(|of| (of.id, of.cpu, of.memory));
        let all = nodes.chain(services.map(|of| (of.id, of.cpu, of.memory)));
        let curves = all.map(|(id, cpu, memory)| {
            let mut curve = self.0.remove(&id).unwrap_or_default();
            push(&mut curve.cpu, cpu.map(|nano| nano / 1_000_000));
            push(&mut curve.memory, memory.map(|bytes| bytes >> 10));
            (id, curve)
        });
        self.0 = curves.collect();
    }
}

fn push(points: &mut VecDeque<Option<u32>>, value: Option<u64>) {
    if points.len() == POINTS {
        points.pop_front();
    }
    points.push_back(value.map(|value| value.try_into().unwrap_or(u32::MAX)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn curve_covers_an_hour_has_gaps_and_ends_with_its_service() {
        let mut curves = Curves::default();
        for minute in 0..10 * POINTS as u64 {
            let service = orch::ServiceUsage {
                memory: (minute % 2 == 0).then_some(minute << 10),
                ..orch::ServiceUsage::default()
            };
            curves.add(orch::Usage {
                services: vec![service],
                ..orch::Usage::default()
            });
        }
        let points = Vec::from(curves.0[""].memory.clone());
        assert_eq!(
            (points.len(), &points[58..]),
            (POINTS, &[Some(598), None][..])
        );
        curves.add(orch::Usage::default());
        assert!(curves.0.is_empty());
    }
}
