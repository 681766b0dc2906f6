//! Measures what it costs one manager to send assignments to many hosts. `cargo xtask bench
//! dispatch` runs this program.
//!
//! It prints tables as tab-separated values, each with a header line, and an empty line between
//! them. A number with an aim is followed by ` <= LIMIT` or ` >= LIMIT`.

#![expect(clippy::print_stdout, reason = "that is what it is for")]

use orch_sim::scale::{self, Size};

const SIZE: Size = Size {
    hosts: 10_000,
    tasks: 30_000,
};

/// A hundredth of the megabytes that sending the full state took in release 0.4.0.
const ELECTION_AIM: &str = " <= 894";

fn main() {
    println!("event\ts\tlog entries\tmessages\ttotal MB\tlargest message, KB");
    for chapter in scale::play(SIZE, 1).expect("no violation") {
        let is_election = chapter.what == "another manager leads";
        println!(
            "{}\t{}\t{}\t{}\t{}{}\t{}",
            chapter.what,
            chapter.took.as_secs_f64(),
            chapter.entries,
            chapter.messages,
            chapter.bytes as f64 / 1e6,
            if is_election { ELECTION_AIM } else { "" },
            chapter.largest as f64 / 1e3,
        );
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    let megabytes = kib.unwrap_or_default() * 1024.0 / 1e6;
    println!("\nmeasurement\tresult");
    println!("nodes\t{}\ntasks\t{}", SIZE.hosts, SIZE.tasks);
    println!("peak memory of the manager and all nodes, MB\t{megabytes}");
}
