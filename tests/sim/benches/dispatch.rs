//! Measures what it costs one manager to send assignments to many hosts. `cargo xtask bench
//! dispatch` runs this program.

#![expect(clippy::print_stdout, reason = "that is what it is for")]

use orch_sim::scale::{self, Size};

const SIZE: Size = Size {
    hosts: 10_000,
    tasks: 30_000,
};

fn main() {
    let chapters = scale::play(SIZE, 1).expect("no violation");
    let Size { hosts, tasks } = SIZE;
    println!("{hosts} nodes, {tasks} tasks\n");
    println!("| event | s | log entries | messages | total MB | largest message, KB |");
    println!("|---|---|---|---|---|---|");
    for chapter in chapters {
        println!(
            "| {} | {:.2} | {} | {} | {:.1} | {:.1} |",
            chapter.what,
            chapter.took.as_secs_f64(),
            chapter.entries,
            chapter.messages,
            chapter.bytes as f64 / 1e6,
            chapter.largest as f64 / 1e3,
        );
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!(
        "\nPeak memory of the manager and all nodes: {}.",
        peak.unwrap_or_default().trim()
    );
}
