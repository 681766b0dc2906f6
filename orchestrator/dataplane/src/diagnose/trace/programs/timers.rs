//! The timers of a task's TCP connection, and its retries.

use orch_core::networking::network::{Frontend, Protocol, Vni};

use super::{Decision, Transport};
use crate::system::kernel;

impl Decision<'_> {
    /// Names the timers of a connection that stays in the network `vni`.
    pub(super) fn note_timers(&mut self, vni: Vni) {
        let Transport::Port(Protocol::Tcp, port) = self.packet.transport else {
            return;
        };
        let (desired, address) = (&self.host.desired, self.packet.destination);
        let pool = self.host.pool(&Frontend::Vip { vni, address });
        let pool = pool.or_else(|| self.host.pool(&Frontend::Route { vni, address, port }));
        if pool.is_none() && self.endpoint(vni, address).is_none() {
            return;
        }
        let keeps = |address| desired.linux_timers.contains(&(vni, address));
        if !desired.short_timers {
            return self.say("TCP has Linux's timers: short ones are off in this cluster");
        }
        if keeps(self.packet.source) || pool.map_or(keeps(address), |pool| pool.linux_timers) {
            return self
                .say("TCP has Linux's timers: one end has orch.endpoint.short-timers=false");
        }
        let step = match self.host.timers {
            None => "TCP has short timers; to see their values, run the trace on this node".into(),
            Some(timers) => format!(
                "TCP has short timers: a SYN is repeated after {} ms, and a segment {} ms after \
                 its round trip",
                match timers.syn_ticks {
                    0 => 1000,
                    ticks => (kernel::tick() * ticks.into()).as_millis(),
                },
                timers.rto_min
            ),
        };
        self.say(step);
        if pool.is_some_and(|pool| pool.backends.len() > 1 && pool.affinity.is_none())
            && self.host.timers.is_none_or(|timers| timers.syn_ticks != 0)
        {
            self.say("if a task is silent or refuses, the connection is retried on another one");
        }
    }
}
