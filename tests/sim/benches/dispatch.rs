//! Measures what it costs one manager to send assignments to many hosts. `cargo xtask bench
//! dispatch` runs this program.
//!
//! It prints tables as tab-separated values, each with a header line, and an empty line between
//! them. A number with an aim is followed by ` <= LIMIT` or ` >= LIMIT`.

use orch_sim::scale::{self, Chapter, Size, volumes};

/// A debug build only tries the program.
const SCALE: usize = if cfg!(debug_assertions) { 1 } else { 10 };
const SIZE: Size = Size {
    hosts: 1_000 * SCALE,
    tasks: 3_000 * SCALE as u64,
};
const VOLUMES: u64 = 1_000;
const VOLUME_HOSTS: usize = 100;
const ROUNDS: usize = 10 * SCALE;

fn main() {
    println!("event\ts\tlog entries\tmessages\ttotal MB\tlargest message, KB");
    let chapters = scale::play(SIZE, 1).expect("no violation");
    for chapter in &chapters {
        println!(
            "{}\t{}\t{}\t{}\t{}\t{}",
            chapter.what,
            chapter.took.as_secs_f64(),
            chapter.entries,
            chapter.messages,
            chapter.bytes as f64 / 1e6,
            chapter.largest as f64 / 1e3,
        );
    }
    print_election(&chapters);
    print_volumes();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    let megabytes = kib.unwrap_or_default() * 1024.0 / 1e6;
    println!("\nmeasurement\tresult");
    println!("nodes\t{}\ntasks\t{}", SIZE.hosts, SIZE.tasks);
    println!("peak memory of the manager and all nodes, MB\t{megabytes}");
}

fn print_election(chapters: &[Chapter]) {
    let [resumed, full] = [scale::ELECTION, scale::FULL_RESEND].map(|what| {
        let found = chapters.iter().find(|chapter| chapter.what == what);
        found.expect("the chapter was played")
    });
    println!("\nelection after a node failure\tMB to nodes\tMB from nodes\t% of a full resend");
    for (name, chapter, aim) in [
        ("full resend, as in 0.4", full, ""),
        ("resumed sessions", resumed, " <= 1"),
    ] {
        let (down, up) = (chapter.bytes as f64, chapter.summary_bytes as f64);
        let percent = 100.0 * (down + up) / full.bytes as f64;
        println!("{name}\t{}\t{}\t{percent}{aim}", down / 1e6, up / 1e6);
    }
}

fn print_volumes() {
    let rounds = volumes::measure(VOLUME_HOSTS, VOLUMES, ROUNDS).expect("no violation");
    println!(
        "\nchange beside {VOLUMES} services on {VOLUME_HOSTS} nodes\tms without volumes\t\
         ms with a scheduled volume each\tratio"
    );
    for (index, change) in volumes::CHANGES.iter().enumerate() {
        let [without, with] = [0, 1].map(|side| {
            let mut times = Vec::from_iter(rounds.iter().map(|round| round[side][index]));
            times.sort();
            times[ROUNDS / 2].as_secs_f64() * 1e3
        });
        println!("{change}\t{without}\t{with}\t{} <= 1.5", with / without);
    }
}
