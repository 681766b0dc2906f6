//! Options of the swarm.

use std::net::IpAddr;
use std::time::Duration;

use orch_common::address::is_public;
pub use orch_common::labels::cluster::{
    BYPASS_FIREWALL, CRON_ZONE, ENCRYPT_NETWORKS, HOST_LOSS_DELAY, SHORT_TIMERS,
};

use super::volumes::{MOUNTS, POLICY, Policy};
use super::{Errors, Labels, OptionError, Parse, Parsed, options_of, parse_option_time};
use crate::objects::timetable::Zone;

/// The delay in a service's labels, which overrides the swarm's for that service's tasks.
pub(super) fn host_loss_delay(labels: &Labels) -> Result<Option<Duration>, OptionError> {
    let parse = |value: &String| {
        parse_option_time(value)
            .map_err(|expected| OptionError::value(HOST_LOSS_DELAY, value, expected))
    };
    labels.get(HOST_LOSS_DELAY).map(parse).transpose()
}

/// Completes the labels of a new swarm whose first node has this data address. Its tasks stay with
/// their data, and no plain text crosses the Internet, unless the labels say otherwise.
pub fn add_safe_defaults(labels: &mut Parsed<ClusterOptions>, address: IpAddr) {
    let mut defaults = vec![
        (POLICY, Policy::Move.as_str()),
        (MOUNTS, Policy::Wait.as_str()),
    ];
    if is_public(address) {
        defaults.push((ENCRYPT_NETWORKS, "true"));
    }
    for (label, value) in defaults {
        if !labels.contains_key(label) {
            labels.insert(label.to_owned(), value.to_owned());
        }
    }
}

/// The options of a swarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterOptions {
    /// How long to wait before the tasks of an unreachable host are replaced. No clients are sent
    /// there in the meantime.
    pub host_loss_delay: Duration,
    /// Whether new networks are encrypted by default.
    pub encrypt_networks: bool,
    /// Whether tasks may bypass the nodes' rules for forwarded packets.
    pub bypass_firewall: bool,
    /// Whether TCP connections inside the cluster have short timers.
    pub short_timers: bool,
    /// The time zone of scheduled jobs that name none.
    pub cron_zone: Zone,
    /// The policy of services that name none, where that is possible.
    pub volumes: Policy,
    /// The same for host paths and shared storage.
    pub mounts: Policy,
}

impl Default for ClusterOptions {
    /// With it, tasks of a host that is gone are replaced within 5 s.
    fn default() -> Self {
        Self {
            host_loss_delay: Duration::from_millis(2500),
            encrypt_networks: false,
            bypass_firewall: false,
            short_timers: true,
            cron_zone: Zone::default(),
            volumes: Policy::default(),
            mounts: Policy::default(),
        }
    }
}

impl Parse for ClusterOptions {
    type Source = Labels;

    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        for (label, value) in options_of(labels) {
            errors.note(options.set(label, value));
        }
        options
    }
}

impl ClusterOptions {
    fn set(&mut self, label: &str, value: &str) -> Result<(), OptionError> {
        let refuse = |expected| OptionError::value(label, value, expected);
        let boolean = || value.parse().map_err(|_| refuse("\"true\" or \"false\""));
        match label {
            HOST_LOSS_DELAY => self.host_loss_delay = parse_option_time(value).map_err(refuse)?,
            CRON_ZONE => self.cron_zone = Zone::parse(value).map_err(refuse)?,
            POLICY => self.volumes = Policy::parse(value).map_err(refuse)?,
            MOUNTS => self.mounts = Policy::parse_for_mounts(value).map_err(refuse)?,
            ENCRYPT_NETWORKS => self.encrypt_networks = boolean()?,
            BYPASS_FIREWALL => self.bypass_firewall = boolean()?,
            SHORT_TIMERS => self.short_timers = boolean()?,
            _ => {
                let label = label.to_owned();
                return Err(OptionError::UnknownOfSwarm { label });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(label: &str, value: &str) -> Result<ClusterOptions, String> {
        let labels = Labels::from([(label.to_owned(), value.to_owned())]);
        Parsed::<ClusterOptions>::from(labels)
            .check()
            .cloned()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn host_loss_delay_is_read_from_the_labels() {
        let delay = |value| parsed(HOST_LOSS_DELAY, value).map(|o| o.host_loss_delay);
        assert_eq!(delay("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(delay("0s"), Ok(Duration::ZERO));
        assert_eq!(parsed("mine", "x"), Ok(ClusterOptions::default()));
    }

    #[test]
    fn unreadable_swarm_option_does_not_affect_the_others() {
        let labels = [(HOST_LOSS_DELAY, "1m"), ("orch.newer", "x")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let options = ClusterOptions::parse(&labels.into(), &mut Errors::default());
        assert_eq!(options.host_loss_delay, Duration::from_secs(60));
    }

    #[test]
    fn misspelled_swarm_labels_and_values_are_refused() {
        let refused = parsed("orch.host-loss-dely", "1s").unwrap_err();
        assert!(refused.contains(HOST_LOSS_DELAY), "{refused}");
        let refused = parsed(HOST_LOSS_DELAY, "soon").unwrap_err();
        assert!(refused.contains("\"soon\" is not a duration"), "{refused}");
    }
}
