//! Owns this host's keys for encrypted networks: reports the public ones with the state of the
//! tunnel, and changes them whenever the node gets a new certificate or its clock was set back.
//!
//! [`orch_core::networking::key_change`] decides on the steps of a change.

mod barriers;
mod keys;
mod reach;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::networking::key_change::{self, LatestTime, Progress};
use orch_core::networking::reach::Reach;
use orch_core::objects::encryption::{EncryptionReport, HostKeys, Stage};
use orch_dataplane::EncryptedTunnel;
use orch_dataplane::wireguard::OwnKeys;
use orchd_link::ManagerClient;
use orchd_link::reported::Reported;
use orchd_loops::{Loop, round};
use orchd_trust::pki::credentials::Credentials;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::netplane::{NetPlane, probe};
use keys::{fresh_key, now};

pub use barriers::BarrierFile;
pub use keys::{KeyFile, Keys};

/// Time for the other hosts to follow a change before this one asks them. Its questions would
/// otherwise cross their greetings.
const SETTLING: Duration = Duration::from_millis(300);
/// Pause before a failed step or report is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Time for the packets that are still on their way to a device, before it is given up.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// A stage of a change is overdue after this time.
const STAGE_LIMIT: Duration = Duration::from_secs(60);

/// The owner of the keys.
pub struct Keeper {
    plane: NetPlane,
    client: ManagerClient,
    credentials: watch::Receiver<Arc<Credentials>>,
    node: IpAddr,
    port: u16,
    file: KeyFile,
    keys: Keys,
    is_saved: bool,
    latest_time: LatestTime,
    reach: Reach,
    reported: Reported<EncryptionReport>,
    /// Since when the managers have had the current stage of a change.
    stage_since: Option<Instant>,
}

impl Loop for Keeper {
    /// Ends with the data plane's owner.
    async fn run(&mut self) {
        let mut tunnels = self.plane.encrypted_tunnel();
        let mut last_error = None;
        loop {
            let tunnel = Arc::clone(&tunnels.borrow_and_update());
            let stepped = match tunnel.is_used {
                Some(true) => round(self.keep_up(&tunnel)).await.map(Some),
                Some(false) => round(self.rest(&tunnel)).await.map(|()| None),
                None => Ok(None),
            };
            let error = stepped.as_ref().err().map(|error| format!("{error:#}"));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(error, "the encrypted tunnel is not up to date; will retry");
            }
            last_error = error;
            let pause = stepped.unwrap_or(Some(RETRY));
            tokio::select! {
                changed = tunnels.changed() => if changed.is_err() { return },
                Ok(()) = self.credentials.changed() => {}
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }
}

impl Keeper {
    /// The keeper on the host `node`, whose data plane has the UDP `port` and `keys`.
    pub fn new(
        (plane, client): (NetPlane, ManagerClient),
        credentials: watch::Receiver<Arc<Credentials>>,
        (node, port): (IpAddr, u16),
        (file, keys): (KeyFile, Keys),
    ) -> Self {
        Self {
            reported: client.reported(),
            is_saved: file.load().as_ref() == Some(&keys),
            latest_time: LatestTime::new(keys.latest_time),
            plane,
            client,
            credentials,
            node,
            port,
            file,
            keys,
            reach: Reach::default(),
            stage_since: None,
        }
    }

    /// While no network needs the tunnel, no packet can be lost, so the keys change at once.
    async fn rest(&mut self, tunnel: &EncryptedTunnel) -> anyhow::Result<()> {
        (self.reach, self.reported) = (Reach::default(), self.client.reported());
        if self.reason_to_change().is_some() || self.keys.own.stage.is_some() {
            (self.keys, self.is_saved) = (Keys::fresh(&self.certificate()), false);
            self.latest_time = LatestTime::new(self.keys.latest_time);
            self.plane.set_keys(self.keys.own).await?;
        }
        if tunnel.published.contains_key(&self.node) {
            self.client.report_encryption(None).await?;
        }
        Ok(())
    }

    /// Reports, tests, and takes the next step of a change. Returns the pause until the next call.
    async fn keep_up(&mut self, tunnel: &EncryptedTunnel) -> anyhow::Result<Duration> {
        self.begin_change_or_save().await;
        // Without a manager, the tests must still open the sessions.
        let reported = self.report(tunnel).await;
        tokio::time::sleep(SETTLING).await;
        // Other hosts would take the knocks for replays, so their ports would seem closed.
        let knocks = !self.latest_time.is_ahead_of(now());
        let pause = reach::test(&mut self.reach, &self.plane, tunnel, knocks).await?;
        reported?;
        self.report(tunnel).await?;
        let is_published = tunnel.published.get(&self.node) == Some(&self.public());
        match self
            .keys
            .own
            .stage
            .filter(|_| is_published && tunnel.fault.is_none())
        {
            Some(stage) => self.go_on(stage, tunnel).await.map(|()| Duration::ZERO),
            None => Ok(pause),
        }
    }

    /// Why this host needs a new key, for the log.
    fn reason_to_change(&self) -> Option<&'static str> {
        let has_other_certificate = self.keys.certificate != self.certificate();
        let is_set_back = self.latest_time.is_ahead_of(now());
        (has_other_certificate.then_some("the node has a new certificate"))
            .or(is_set_back.then_some("the clock was set back"))
    }

    /// Begins a change of the key if one is due. Otherwise keeps the file with the keys up to date.
    async fn begin_change_or_save(&mut self) {
        if let Some(time) = self.latest_time.note(now()) {
            (self.keys.latest_time, self.is_saved) = (time, false);
        }
        if self.keys.own.stage.is_none()
            && let Some(reason) = self.reason_to_change()
        {
            match self.replace(self.keys.own.advanced(fresh_key())).await {
                Ok(()) => tracing::info!(reason, "changing the key for encrypted networks"),
                // A full disk prevents the change, and nothing else.
                Err(error) => {
                    tracing::debug!(error = format!("{error:#}"), "the key cannot change yet");
                }
            }
        } else if !self.is_saved {
            // Unsaved keys work until orchd restarts. The next call tries again.
            self.is_saved = self.file.save(&self.keys).await.is_ok();
        }
    }

    fn state(&self, tunnel: &EncryptedTunnel) -> EncryptionReport {
        EncryptionReport {
            keys: self.public(),
            fault: tunnel.fault.clone(),
            unreached: self.reach.unreached.clone(),
            closed: self.reach.closed.clone(),
        }
    }

    async fn report(&mut self, tunnel: &EncryptedTunnel) -> anyhow::Result<()> {
        let report = self.state(tunnel);
        let is_published = tunnel.published.get(&self.node) == Some(&report.keys);
        // After a restart, the managers' report is better than one without a test.
        if is_published && report.fault.is_none() && report.unreached.is_none() {
            return Ok(());
        }
        let mut others = tunnel
            .published
            .iter()
            .filter(|(host, _)| **host != self.node);
        let must_wait =
            others.any(|(host, its)| its.detour.is_some() && !tunnel.down.contains(host));
        if self.reported.lacks(&report) || !(is_published || must_wait) {
            self.client.report_encryption(Some(&report)).await?;
            self.reported.note(report);
        }
        Ok(())
    }

    /// Asks the other hosts whether they have followed a stage of the change, and ends it then.
    async fn go_on(&mut self, stage: Stage, tunnel: &EncryptedTunnel) -> anyhow::Result<()> {
        let since = *self.stage_since.get_or_insert_with(Instant::now);
        let questions = stage.questions();
        let probers = self.plane.look(move |plane| {
            Ok(questions.map(|question| plane.encrypted_prober(Some(question))))
        });
        let [Some(first), Some(second)] = probers.await? else {
            return Ok(());
        };
        let there = probe(move |nonce| first.answering(nonce)).await?;
        let behind = &there - &probe(move |nonce| second.answering(nonce)).await?;
        let is_overdue = since.elapsed() > STAGE_LIMIT;
        if is_overdue {
            // Without a manager, the other hosts could not learn of a step that leaves some behind.
            self.client
                .report_encryption(Some(&self.state(tunnel)))
                .await?;
        }
        match key_change::progress(stage, &behind, &tunnel.down, is_overdue) {
            Progress::Wait if is_overdue => {
                anyhow::bail!("key rotation is waiting for orchd on these hosts: {behind:?}")
            }
            Progress::Wait => Ok(()),
            Progress::Advance => {
                if matches!(stage, Stage::LeavingMain | Stage::LeavingDetour) {
                    tokio::time::sleep(IN_FLIGHT).await;
                }
                self.replace(self.keys.own.advanced(fresh_key())).await
            }
            Progress::SkipDetour => {
                tracing::warn!(
                    hosts = ?behind,
                    "changing the key for encrypted networks may lose packets: these hosts do not \
                     answer a second UDP port of this host. Run \"orchctl doctor\" here"
                );
                self.replace(OwnKeys::settled(fresh_key())).await
            }
        }
    }

    /// Saves other keys, and then uses them.
    async fn replace(&mut self, own: OwnKeys) -> anyhow::Result<()> {
        let is_new = own.main != self.keys.own.main;
        let (certificate, latest_time) = match is_new {
            true => (self.certificate(), now()),
            false => (self.keys.certificate.clone(), self.keys.latest_time),
        };
        let keys = Keys {
            own,
            certificate,
            latest_time,
        };
        self.file.save(&keys).await?;
        if is_new {
            self.latest_time = LatestTime::new(latest_time);
        }
        (self.keys, self.is_saved, self.stage_since) = (keys, true, None);
        self.plane.set_keys(own).await?;
        if own.stage.is_none() {
            tracing::info!("this host has a new key for encrypted networks");
        }
        Ok(())
    }

    fn public(&self) -> HostKeys {
        self.keys.own.public(self.port)
    }

    fn certificate(&self) -> Vec<u8> {
        self.credentials.borrow().certificate().to_vec()
    }
}
