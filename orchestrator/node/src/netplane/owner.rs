//! The loop of the task that owns the data plane.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use orch_dataplane::{Error, FlowEvent};
use orchd_loops::round;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::events::EventReader;
use super::{Applied, Command, NetPlaneError, Owner, every, inspection};

/// Time between two checks for changes by other programs that the kernel does not report: settings
/// of devices, attached programs.
const REPAIR_PERIOD: Duration = Duration::from_secs(5);
/// Time from attaching an endpoint until a veth pair is prepared for the next one. Meanwhile the
/// engine starts the container, and would have to wait for the kernel's lock on all devices.
const SPARE_PAUSE: Duration = Duration::from_millis(200);

/// Waits until the moment, or for ever if there is none.
async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// Waits for the result of a probe, or for ever if none is under way. Safe to cancel.
async fn probed<T>(probe: &mut Option<JoinHandle<io::Result<T>>>) -> io::Result<T> {
    match probe {
        Some(probe) => probe.await.unwrap_or_else(|error| Err(error.into())),
        None => std::future::pending().await,
    }
}

impl Owner {
    pub(super) async fn run(mut self) {
        let mut inspection = every(inspection::PERIOD);
        let mut repair = every(REPAIR_PERIOD);
        loop {
            self.show_attachments();
            self.show_tunnel();
            tokio::select! {
                request = self.requests.recv() => match request {
                    Some(command) => round(self.carry_out(command)).await,
                    None => return,
                },
                Ok(()) = self.wanted.changed() => round(self.apply()).await,
                () = self.plane.changed() => {
                    self.looks.notice(Instant::now());
                    if self.plane.take_uplink_change() {
                        self.looks.hurry(Instant::now());
                    }
                    if let Err(error) = round(self.plane.welcome()).await {
                        self.settled::<()>(Err(error));
                    }
                }
                () = until(self.looks.due()) => {
                    self.looks.start(Instant::now());
                    round(self.refresh()).await;
                }
                () = until(self.plane.floating_due().map(Instant::from_std)) => {
                    if let Err(error) = self.plane.keep_floating() {
                        self.settled::<()>(Err(error));
                    }
                }
                _ = repair.tick() => round(self.repair()).await,
                _ = inspection.tick() => inspection.reset_after(inspection::heal(&mut self.plane)),
                () = until(self.spare_at) => round(self.prepare()).await,
                () = until(self.ask_at) => self.ask_hosts(),
                silent = probed(&mut self.asking) => self.give_up(silent),
                answers = probed(&mut self.measuring) => self.set_round_trips(answers),
            }
        }
    }

    fn show_attachments(&self) {
        let now = || self.plane.attachments();
        self.attached.send_if_modified(|shown| {
            let is_other = !now().eq(shown.iter());
            if is_other {
                *shown = now().cloned().collect();
            }
            is_other
        });
    }

    fn show_tunnel(&self) {
        let now = self.plane.encrypted_tunnel();
        if !Arc::ptr_eq(now, &self.tunnel.borrow()) {
            self.tunnel.send_replace(Arc::clone(now));
        }
    }

    async fn carry_out(&mut self, command: Command) {
        // If a reply fails, its call has timed out, and the caller needs no answer.
        match command {
            Command::Attach(attachment, mtu, may_run, reply) => {
                // The endpoint's packet size depends on whether its network is encrypted.
                if self.wanted.has_changed().unwrap_or(false) {
                    self.apply().await;
                }
                let attached = match may_run {
                    true => self.plane.attach_running(attachment, mtu).await,
                    false => self.plane.attach(attachment, mtu).await,
                };
                self.spare_at = Some(Instant::now() + SPARE_PAUSE);
                drop(reply.send(attached.map_err(Into::into)));
            }
            Command::Detach(endpoint, reply) => {
                drop(reply.send(self.plane.detach(&endpoint).await.map_err(Into::into)));
            }
            Command::Attached(reply) => {
                let ids = self
                    .plane
                    .attachments()
                    .map(|known| known.endpoint_id.clone());
                drop(reply.send(Ok(ids.collect())));
            }
            Command::OpenNameServer(reply) => {
                let opened = self.plane.open_name_server().await;
                drop(reply.send(opened.map_err(Into::into)));
            }
            Command::BeginTrial(port, reply) => {
                let begun = self.plane.begin_trial(port).await;
                drop(reply.send(begun.map_err(Into::into)));
            }
            Command::EndTrial(reply) => {
                drop(reply.send(self.plane.end_trial().await.map_err(Into::into)));
            }
            Command::SetKeys(keys, reply) => {
                let set = self.plane.set_keys(keys).await;
                self.settled(set);
                drop(reply.send(Ok(())));
            }
            Command::ResetPeers(hosts, reply) => {
                let reset = self.plane.reset_peers(&hosts).await;
                self.settled(reset);
                drop(reply.send(Ok(())));
            }
            Command::Look(look) => look(&mut self.plane),
            Command::Listen(reply) => drop(reply.send(self.listen())),
            Command::NoListeners => self.stop_flow_events(),
        }
    }

    fn listen(&mut self) -> Result<broadcast::Receiver<FlowEvent>, NetPlaneError> {
        let event_reader = match self.event_reader.take() {
            Some(event_reader) => event_reader,
            None => {
                let commands = self.commands.upgrade().ok_or(NetPlaneError::Closed)?;
                EventReader::start(&mut self.plane, commands)?
            }
        };
        Ok(self.event_reader.insert(event_reader).listen())
    }

    fn stop_flow_events(&mut self) {
        if self
            .event_reader
            .as_ref()
            .is_some_and(EventReader::has_listeners)
        {
            return;
        }
        self.event_reader = None;
        if let Err(error) = self.plane.switch_events(false) {
            tracing::warn!(%error, "cannot switch off flow events");
        }
    }

    async fn apply(&mut self) {
        let Some(desired) = self.wanted.borrow_and_update().clone() else {
            return;
        };
        let result = self.plane.apply(&desired).await;
        self.is_behind = result.is_err();
        if self.settled(result).is_some() {
            tracing::debug!(version = desired.version, "desired network applied");
            self.ask_hosts();
            self.measure_round_trips();
            self.done.send_replace(Some(Applied::new(desired)));
        }
    }

    /// Follows changes of the host's network.
    async fn refresh(&mut self) {
        if self.is_behind {
            return self.apply().await;
        }
        let result = self.plane.refresh().await;
        self.settled(result);
    }

    /// Checks everything that another program may have changed.
    async fn repair(&mut self) {
        let result = self.plane.repair().await;
        self.settled(result);
        self.measure_round_trips();
    }

    async fn prepare(&mut self) {
        self.spare_at = None;
        if let Err(error) = self.plane.prepare().await {
            // The next container only starts a little later.
            tracing::warn!(%error, "cannot prepare an endpoint");
        }
    }

    /// Makes sure that a failed change is tried again. Logs each error once.
    fn settled<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(done) => {
                if !self.is_behind && self.fault.take().is_some() {
                    tracing::info!("the data plane is up to date again");
                }
                Some(done)
            }
            Err(error) => {
                let error = error.to_string();
                if self.fault.as_ref() != Some(&error) {
                    tracing::error!(error, "cannot update the data plane; will retry");
                }
                self.fault = Some(error);
                self.looks.notice(Instant::now());
                None
            }
        }
    }
}
