//! Measures a manager's time for changes while many tasks run. `cargo xtask bench growth` runs this
//! program, and reads the format that `dispatch.rs` describes.

use orch_sim::scale::Size;
use orch_sim::scale::growth::{self, CHANGES};

const HOSTS: usize = 100;
const TASKS: [u64; 3] = [100, 1_000, 10_000];
/// An odd number, so that one round is the median.
const ROUNDS: u32 = 21;

fn main() {
    let measured = TASKS.map(|tasks| {
        let hosts = HOSTS;
        growth::measure(Size { hosts, tasks }, ROUNDS).expect("no violation")
    });
    let sizes = TASKS.map(|tasks| tasks.to_string()).join("\t");
    println!("running tasks on {HOSTS} nodes\tunit\t{sizes}");
    for (index, change) in CHANGES.iter().enumerate() {
        let medians = measured.iter().map(|rounds| {
            let mut times: Vec<_> = rounds.iter().map(|round| round[index]).collect();
            times.sort();
            format!("{:.2}", times[times.len() / 2].as_secs_f64() * 1e3)
        });
        let medians: Vec<String> = medians.collect();
        println!("{change}\tms\t{}", medians.join("\t"));
    }
}
