//! Changes of this host's addresses, by themselves or with `swarm set-address`.

use std::time::{Duration, Instant};

use orch_core::cluster::dispatch::Assignment;
use orch_core::control::check_address_change;
use orch_dataplane::{Changes, host_addresses};
use orchd_link::standing;
use orchd_node::agent;
use orchd_trust::pki::credentials::Credentials;

use super::super::address_history::{AddressHistory, in_use};
use super::super::carrier::{Links, without_carrier};
use super::super::state_dir::StoredMembership;
use super::super::{AddressRequest, LifecycleError, Membership, WantedAddresses, address, nat};
use super::{JOIN_PATIENCE, Owner, failed};

/// Time from a change until the addresses are checked: an old address may disappear before the new
/// one is there, and starting containers change devices all the time.
const SETTLE: Duration = Duration::from_secs(1);
const WHAT_TO_DO: &str = "Check that its link is up. If the address has changed, set the new one: \
                          orchctl swarm set-address --advertise-addr IP|INTERFACE";

/// The kernel's notifications about devices and addresses.
pub(super) fn changes() -> Option<Changes> {
    let subscribed = Changes::subscribe();
    subscribed
        .inspect_err(|error| {
            tracing::warn!(%error, "cannot watch this host's addresses: changes are noticed at the next start only");
        })
        .ok()
}

/// Waits for the next change. Cancel-safe.
pub(super) async fn change(changes: Option<&Changes>) {
    match changes {
        Some(changes) => changes.next().await,
        None => std::future::pending().await,
    }
}

impl Owner {
    /// Plans a check after a change. One check covers any number of changes.
    pub(super) fn look_soon(&mut self) {
        self.look_at.get_or_insert(Instant::now() + SETTLE);
    }

    /// Notes the links of a member that a command has just started: once an address is gone, its
    /// link cannot be found.
    pub(super) fn remember_links(&mut self) {
        if self.misplaced.is_none()
            && let Some((_, stored)) = &self.running
            && let Ok(interfaces) = address::interfaces()
        {
            self.links = Links::of(&interfaces, &Vec::from_iter(in_use(stored.addresses)));
        }
    }

    /// Restarts the member if its addresses have changed.
    pub(super) async fn look_around(&mut self) {
        self.look_at = None;
        // A member that cannot run checks its addresses at each new start.
        let Some((_, stored)) = &self.running else {
            return;
        };
        let (stored, known) = (stored.clone(), self.misplaced.clone());
        let addresses = stored.addresses;
        match self.locate(stored).await {
            Ok(now) if now.addresses == addresses => {
                if self.misplaced != known {
                    self.publish_member();
                }
            }
            Ok(_) => self.start_again().await,
            Err(error) => self.restart_later(error.to_string()).await,
        }
    }

    /// Fails if this host has a copy of the state folder of a manager that still runs. Such a
    /// manager serves at an address that this host does not have.
    pub(super) async fn check_original(
        &self,
        stored: &StoredMembership,
    ) -> Result<(), LifecycleError> {
        let address = stored.addresses.advertise;
        let interfaces = address::interfaces()?;
        let has_it = interfaces
            .values()
            .flatten()
            .any(|own| *own == address.ip());
        if !stored.manager || has_it {
            return Ok(());
        }
        let credentials = Credentials::load(&self.dir.certs(), self.dir.seal()?)?;
        match standing::is_served_at(&credentials, address).await {
            true => Err(LifecycleError::Copy {
                node: stored.node_id.clone(),
                address,
            }),
            false => Ok(()),
        }
    }

    /// The membership with this host's current addresses. If they cannot be determined, the old
    /// ones stay.
    pub(super) async fn locate(
        &mut self,
        mut stored: StoredMembership,
    ) -> Result<StoredMembership, LifecycleError> {
        let manager = stored.another_manager();
        let details = host_addresses().await;
        let found = address::interfaces().and_then(|interfaces| {
            let details = details.map_err(|error| LifecycleError::Failed(error.to_string()))?;
            let (wanted, host) = (&stored.wanted_addresses, (&interfaces, &details));
            let history = &mut self.address_history;
            let found = history.follow(wanted, stored.addresses, host, manager)?;
            self.links = Links::of(&interfaces, &Vec::from_iter(in_use(found)));
            Ok(found)
        });
        self.misplaced = match found {
            Ok(addresses) if addresses == stored.addresses => None,
            Ok(addresses) => {
                let (from, to) = (stored.addresses.advertise, addresses.advertise);
                tracing::warn!(%from, %to, "this host's address has changed");
                stored.move_to(addresses);
                self.dir.save(&stored).map_err(failed)?;
                None
            }
            Err(error) => Some(self.report_missing_address(&error)),
        };
        Ok(stored)
    }

    /// Returns why the address is missing and what to do, and logs that once.
    fn report_missing_address(&mut self, error: &LifecycleError) -> String {
        let Some(link) = self.links.outage(&without_carrier(), Instant::now()) else {
            let reason = format!("{error}. {WHAT_TO_DO}");
            if self.misplaced.as_ref() != Some(&reason) {
                tracing::error!(reason, "this host lost its cluster address");
            }
            return reason;
        };
        self.look_soon();
        let reason = format!(
            "{link} lost its carrier, and with it this node's address. Check its cable and switch \
             port; the node reconnects by itself"
        );
        if self.misplaced.as_ref() != Some(&reason) {
            tracing::warn!(reason, "this host's cluster link is down");
        }
        reason
    }

    /// Stops the member and starts it again. Containers and the data plane stay as they are.
    async fn start_again(&mut self) {
        self.publish(Membership::Pending);
        if let Some((running, _)) = self.running.take() {
            running.stop().await;
        }
        self.resume().await;
    }

    /// The latest assignment, or the saved one if no manager has answered since the start.
    fn last_assignment(&self, stored: &StoredMembership) -> Option<Assignment> {
        let latest = self
            .running
            .as_ref()
            .and_then(|(running, _)| running.assignment());
        latest.or_else(|| {
            agent::saved_assignment(
                &self.context.options,
                &stored.node_id,
                self.dir.seal().ok()?,
            )
        })
    }

    /// `swarm set-address`
    pub(super) async fn set_address(
        &mut self,
        request: AddressRequest,
    ) -> Result<(), LifecycleError> {
        let stored = self.dir.membership().map_err(failed)?;
        let mut stored = stored.ok_or(LifecycleError::NotMember)?;
        // A manager that runs was checked at its start. Behind a translated address, the check
        // would reach this host itself now. A locked manager is checked when it is unlocked.
        let runs = self.running.as_ref();
        let runs = runs.is_some_and(|(running, _)| running.control().is_some());
        if !runs && self.dir.read_seal(None).is_ok() {
            self.check_original(&stored).await?;
        }
        if !request.remote_addrs.is_empty() {
            stored.named_managers = address::remotes(&request.remote_addrs)?;
        }
        if request.addresses != WantedAddresses::default() {
            stored.wanted_addresses.amend(request.addresses);
            let (interfaces, manager) = (address::interfaces()?, stored.another_manager());
            let found = stored
                .wanted_addresses
                .find_unconfirmed(&interfaces, manager)?;
            if let Some(assignment) = self.last_assignment(&stored) {
                nat::check_move(
                    stored.addresses.data_path,
                    found.data_address(),
                    &assignment,
                )?;
                check_address_change(&assignment, stored.addresses.data_path, found.data_path)?;
            }
            stored.move_to(found);
            self.address_history = AddressHistory::default();
        }
        self.dir.save(&stored).map_err(failed)?;
        self.start_again().await;
        if let Some((running, _)) = &self.running {
            running.managed()?;
            if running.joined(JOIN_PATIENCE).await {
                return Ok(());
            }
            if let Some(reason) = running.refusal() {
                // The caller's next request must not find a healthy member.
                self.publish(Membership::Error(reason.clone()));
                return Err(LifecycleError::Failed(reason));
            }
        }
        Err(LifecycleError::Failed(
            "the new address is saved, but this node has not reconnected to a manager yet. It \
             keeps trying; if the managers have moved, give one's address with --manager"
                .to_owned(),
        ))
    }
}
