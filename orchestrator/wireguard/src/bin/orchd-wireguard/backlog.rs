//! Decrypted packets that wait for the device. Their queues take turns, and the longest one loses
//! packets when there are too many.

use std::collections::VecDeque;

use gotatun::packet::Packet;

use crate::queues::QUEUES;

/// The most packets that wait. It is about as many as the socket holds, so that none is lost only
/// because the program had no processor for a moment.
const LIMIT: usize = 4096;
/// Packets that are dropped at once, so that the search for the longest queue is rare. `fq_codel`
/// drops as many.
const DROPPED: usize = 64;

/// The waiting packets. As an iterator, it gives one packet of each queue in turn.
pub struct Backlog {
    queues: [VecDeque<Packet>; QUEUES],
    /// The numbers of the queues that have packets, in the order of their turns.
    turns: VecDeque<usize>,
    count: usize,
}

impl Default for Backlog {
    fn default() -> Self {
        Self {
            queues: std::array::from_fn(|_| VecDeque::new()),
            turns: VecDeque::new(),
            count: 0,
        }
    }
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn push(&mut self, queue: u8, packet: Packet) {
        let number = usize::from(queue);
        if self.queues[number].is_empty() {
            self.turns.push_back(number);
        }
        self.queues[number].push_back(packet);
        self.count += 1;
        if self.count > LIMIT
            && let Some(longest) = self.queues.iter_mut().max_by_key(|queue| queue.len())
        {
            // Half of them stay, so the queue keeps its turn.
            let dropped = DROPPED.min(longest.len() / 2);
            longest.drain(..dropped);
            self.count -= dropped;
        }
    }
}

impl Iterator for Backlog {
    type Item = Packet;

    fn next(&mut self) -> Option<Packet> {
        let number = self.turns.pop_front()?;
        let packet = self.queues[number].pop_front()?;
        self.count -= 1;
        if !self.queues[number].is_empty() {
            self.turns.push_back(number);
        }
        Some(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds packets that consist of their queue and their position in it.
    fn push(backlog: &mut Backlog, queue: u8, count: u32) {
        for position in 0..count {
            let bytes = [&[queue][..], &position.to_be_bytes()].concat();
            backlog.push(queue, Packet::copy_from(&bytes[..]));
        }
    }

    #[test]
    fn queues_take_turns_and_keep_their_order() {
        let mut backlog = Backlog::default();
        push(&mut backlog, 9, 3);
        push(&mut backlog, 2, 1);
        push(&mut backlog, 255, 2);
        let order = Vec::from_iter(backlog.by_ref().map(|packet| (packet[0], packet[4])));
        assert_eq!(order, [(9, 0), (2, 0), (255, 0), (9, 1), (255, 1), (9, 2)]);
        assert!(backlog.is_empty());
    }

    #[test]
    fn flood_loses_its_own_packets_and_none_of_other_queues() {
        let mut backlog = Backlog::default();
        push(&mut backlog, 1, 100);
        push(&mut backlog, 2, 100_000);
        push(&mut backlog, 3, 1000);
        let queues = Vec::from_iter(backlog.map(|packet| packet[0]));
        let count = |queue| queues.iter().filter(|of| **of == queue).count();
        assert_eq!([count(1), count(3)], [100, 1000]);
        assert!((LIMIT - DROPPED..=LIMIT).contains(&queues.len()));
    }

    #[test]
    fn floods_in_all_queues_stay_within_the_limit() {
        let mut backlog = Backlog::default();
        (0..=255).for_each(|queue| push(&mut backlog, queue, 100));
        let counted = backlog.count;
        assert!(counted <= LIMIT);
        assert_eq!(backlog.count(), counted);
    }
}
