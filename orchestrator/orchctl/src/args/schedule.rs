//! Flags of scheduled jobs, and the commands that start a run or a rebalancing.

use clap::Args;

use super::WaitFlags;

/// `--schedule` and its options. They are kept as labels of the service.
#[derive(Debug, Default, Args)]
pub struct ScheduleFlags {
    /// Cron schedule for the job, such as "0 3 * * *" or @daily; "" removes the schedule
    #[arg(long, value_name = "TIMES")]
    pub schedule: Option<String>,
    /// Action if the previous run is still active (skip, replace) [default: skip]
    #[arg(long, value_name = "ACTION")]
    pub schedule_overlap: Option<String>,
    /// Deadline for starting a missed run after an outage (s|m|h) [default: 1m]
    #[arg(long, value_name = "DURATION")]
    pub schedule_window: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: the swarm's --cron-zone]
    #[arg(long, value_name = "ZONE")]
    pub schedule_zone: Option<String>,
}

/// `service run`
#[derive(Debug, Args)]
pub struct ServiceRun {
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Job by ID or name
    #[arg(value_name = "SERVICE")]
    pub service: String,
}

/// `service rebalance`
#[derive(Debug, Args)]
pub struct ServiceRebalance {
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Rebalance all services whose tasks can move
    #[arg(long, conflicts_with = "services")]
    pub all: bool,
    /// Services by ID or name
    #[arg(required_unless_present = "all", value_name = "SERVICE")]
    pub services: Vec<String>,
}
