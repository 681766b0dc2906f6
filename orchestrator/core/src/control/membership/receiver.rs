//! Adds and removes the receivers of notifications.

use serde::{Deserialize, Serialize};

use crate::control::ControlError;
use crate::objects::Receiver;
use crate::store::{ObjectKey, State, Tx};
use crate::validate::is_dns_name;

const MAX_RECEIVERS: usize = 16;
const MAX_NAME_LEN: usize = 63;

/// A change of the receivers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiverCommand {
    /// Adds one. The manager that was asked has checked its URL.
    Add(Box<Receiver>),
    /// Removes the one with this name.
    Remove(String),
}

pub(crate) fn run(tx: &mut Tx<'_>, command: ReceiverCommand) -> Result<(), ControlError> {
    match command {
        ReceiverCommand::Add(receiver) => {
            super::rehearsal::forbid(tx, "notifications")?;
            check_receiver_name(&receiver.name)?;
            if tx.receiver(&receiver.name).is_some() {
                return Err(ControlError::AlreadyExists {
                    kind: "receiver".into(),
                    name: receiver.name,
                });
            }
            if tx.receivers().count() >= MAX_RECEIVERS {
                return Err(ControlError::ResourceExhausted(format!(
                    "a swarm can have {MAX_RECEIVERS} receivers: remove one first"
                )));
            }
            tx.put(*receiver);
        }
        ReceiverCommand::Remove(name) => {
            find_receiver(tx, &name)?;
            tx.remove(ObjectKey::Receiver(name));
        }
    }
    Ok(())
}

/// The error does not repeat the name, which may be a URL in the wrong place.
pub fn check_receiver_name(name: &str) -> Result<(), ControlError> {
    if name.len() <= MAX_NAME_LEN && is_dns_name(name) {
        return Ok(());
    }
    Err(ControlError::invalid(format!(
        "invalid receiver name: expected up to {MAX_NAME_LEN} letters, digits, '-', '_' and '.'"
    )))
}

/// The receiver with this name.
pub fn find_receiver<'a>(state: &'a State, name: &str) -> Result<&'a Receiver, ControlError> {
    check_receiver_name(name)?;
    let found = state.receivers().find(|receiver| receiver.name == name);
    found
        .map(AsRef::as_ref)
        .ok_or_else(|| ControlError::not_found("receiver", name))
}
