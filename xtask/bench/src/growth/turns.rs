//! Compares the time of changes in a large cluster with that in a small one.
//!
//! The speed of a virtual machine can change by half within minutes, which is more than the growth
//! that is to be measured. So both clusters run at the same time and get their changes in turns.

use std::thread;

use anyhow::Result;

use super::Point;
use super::client::{APART, Client, KINDS, ROUNDS, Times};

/// Number of rounds of changes that one cluster gets before it is the other's turn. A turn takes
/// well below a second.
const TURN: u32 = 20;

/// Makes changes of all [`KINDS`] in both clusters. Returns, for each kind, the median time in the
/// large cluster divided by that in the small one, which has `services` services.
pub fn growth(large: &Client, small: &Client, services: u32) -> Result<Point> {
    let mut times = [Times::default(), Times::default()];
    // Each cluster gets twice `ROUNDS`, because a ratio of two medians varies more than one median.
    for first in (0..2 * ROUNDS).step_by(TURN as usize) {
        for (client, times) in [large, small].into_iter().zip(&mut times) {
            client.changes(first..first + TURN, times)?;
            client.ports_and_networks(first..first + TURN, times)?;
            // Lets the hosts apply the last changes, so that they do not slow the other cluster.
            thread::sleep(2 * APART);
        }
    }
    let [large, small] = times;
    let mut point = Point::at(services);
    for kind in KINDS {
        let ratio = large.median(kind)? / small.median(kind)?;
        point.add(kind.as_ratio(), ratio);
    }
    Ok(point)
}
