//! Samples of what the nodes use, and whether that keeps growing.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Daemon, Host};

pub const METRICS: &str = "127.0.0.1:9325";

/// How much a resource may grow between the two halves of the samples: the larger of both.
#[derive(Debug, Clone, Copy)]
struct Tolerance {
    noise: f64,
    per_round: f64,
}

/// One thing that every second round leaves behind is a leak.
const COUNT: Tolerance = Tolerance {
    noise: 6.0,
    per_round: 0.4,
};
/// In KiB. The allocator and the databases take and return space in large pieces.
const SIZE: Tolerance = Tolerance {
    noise: 8192.0,
    per_round: 64.0,
};

/// Prints a name and a count on each line. `$0` is the host's directory, and `$1` orchd's process.
/// The audit log takes years to reach its fixed size. restic's cache follows the repositories,
/// which keep the backups that a user has asked for.
const COUNTS: &str = r#"count() { name=$1 && shift && echo "$name $("$@" | wc -l)"; }
    count descriptors ls "/proc/$1/fd"
    count threads ls "/proc/$1/task"
    count processes ps -e
    count mounts cat /proc/self/mounts
    count interfaces ip -oneline link
    count routes ip route show table all
    count 'BPF pins' find /sys/fs/bpf
    find "$0/orchd" -path '*/agent/restic' -prune -o -printf '%P\n' | cut -sd/ -f1,2 |
        sed '/^agent/!s,/.*,,' | sort | uniq -c | awk '{ print "files in", $2, $1 }'
    count 'runtime files' find "/run/orchd-lab/$(hostname)/orchd"
    export DOCKER_HOST=unix:///run/docker.sock
    for kind in volume network; do count "engine ${kind}s" docker $kind ls -q; done
    for kind in container image; do count "engine ${kind}s" docker $kind ls -qa; done"#;
const DISK: &str = r#"du -sk --exclude=audit --exclude=restic "$0/orchd" | cut -f1"#;

#[derive(Debug)]
struct Series {
    tolerance: Tolerance,
    /// One for each round.
    values: Vec<f64>,
}

impl Series {
    /// Compares medians, so that a compaction or a late deletion does not count.
    fn keeps_growing(&self) -> bool {
        let (early, late) = self.values.split_at(self.values.len() / 2);
        let Tolerance { noise, per_round } = self.tolerance;
        median(late) - median(early) > noise.max(per_round * early.len() as f64)
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

/// The series of all hosts, by name.
#[derive(Debug, Default)]
pub struct Levels {
    series: BTreeMap<String, Series>,
    samples: usize,
}

impl Levels {
    pub fn samples(&self) -> usize {
        self.samples
    }

    pub fn sample(&mut self, hosts: &[Host]) -> Result<()> {
        hosts.iter().try_for_each(|&host| self.sample_host(host))?;
        self.samples += 1;
        Ok(())
    }

    fn sample_host(&mut self, host: Host) -> Result<()> {
        let pid = host.pid(Daemon::Orchd).context("orchd has ended")?;
        let run = |script: &str| {
            let shell = host.cmd("sh")?.args(["-c", script]);
            shell.arg(host.state()).arg(pid.to_string()).ok()
        };
        let mut add = |name: &str, tolerance, value: &str| {
            let values = Vec::new();
            let series = self.series.entry(format!("{} {name}", host.name()));
            let series = series.or_insert(Series { tolerance, values });
            series.values.push(value.trim().parse()?);
            anyhow::Ok(())
        };
        let status = fs::read_to_string(host.path(&format!("/proc/{pid}/status"))?)?;
        let heap = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"));
        let heap = heap.context("the kernel shows no RssAnon")?;
        add("KiB of memory", SIZE, heap.trim_end_matches("kB"))?;
        add("KiB on disk", SIZE, &run(DISK)?)?;
        let metrics = run(&format!("curl --silent --fail http://{METRICS}/metrics"))?;
        let mut counts = run(COUNTS)?;
        for metric in ["orchd_raft_objects", "orchd_table_entries"] {
            let lines = Vec::from_iter(metrics.lines().filter(|line| line.starts_with(metric)));
            ensure!(!lines.is_empty(), "{} has no {metric}", host.name());
            counts = format!("{}\n{}", counts.trim(), lines.join("\n"));
        }
        for (name, value) in counts.lines().filter_map(|line| line.rsplit_once(' ')) {
            // Ended connections keep their entries until the table is half full.
            if !name.ends_with(r#"{table="flows"}"#) {
                add(name, COUNT, value)?;
            }
        }
        Ok(())
    }

    /// Prints the series that have changed, and fails with those that keep growing.
    pub fn check(&self) -> Result<()> {
        let mut growing = Vec::new();
        for (name, series) in &self.series {
            let line = format!("{name}: {:.0?}", series.values);
            if series.values.windows(2).any(|pair| pair[0] < pair[1]) {
                println!("{line}");
            }
            if series.keeps_growing() {
                growing.push(line);
            }
        }
        ensure!(growing.is_empty(), "these grow:\n{}", growing.join("\n"));
        Ok(())
    }
}

#[test]
fn slow_leak_counts_as_growth_but_a_sawtooth_or_a_filling_cache_does_not() {
    let grows = |value: fn(f64) -> f64| {
        let values = (0..40).map(f64::from).map(value).collect();
        let tolerance = COUNT;
        Series { tolerance, values }.keeps_growing()
    };
    assert!(grows(|round| 100.0 + round / 2.0));
    assert!(!grows(|round| round % 5.0 * 20.0));
    assert!(!grows(|round| round.min(8.0) * 10.0));
}
