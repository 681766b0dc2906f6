//! Brings the slots of a service before [`replace::decide`].

use super::drain;
use super::monitoring::stops_first;
use super::replace::{self, Pass};
use super::slots::Slots;
use super::trial::kept_version;
use super::wish::Wish;
use crate::objects::SlotId;
use crate::store::Tx;

/// Decides for every slot, without the reasons that pace themselves.
pub(super) fn all(tx: &mut Tx<'_>, pass: &mut Pass<'_>, slots: &mut Slots) {
    for (id, slot) in &mut slots.0 {
        replace::decide(tx, pass, id, slot, Wish::Keep);
    }
}

/// Decides for the slots whose turn it is.
pub(super) fn take(
    tx: &mut Tx<'_>,
    pass: &mut Pass<'_>,
    slots: &mut Slots,
    turns: impl IntoIterator<Item = (SlotId, Wish)>,
) {
    for (id, wish) in turns {
        if let Some(slot) = slots.0.get_mut(&id) {
            replace::decide(tx, pass, &id, slot, wish);
        }
    }
}

/// Decides for the slots on drained nodes. Only a wish that is granted uses up a turn.
pub(super) fn of_drains(tx: &mut Tx<'_>, pass: &mut Pass<'_>, slots: &mut Slots) {
    let mut missing = drain::missing(tx, slots);
    for (id, slot) in &mut slots.0 {
        let has_versions =
            kept_version(tx, pass.service, slot).is_some() && !stops_first(pass.service);
        let wishes = if has_versions {
            let version = |is_stable| slot.part(|task| pass.service.is_stable(task) == is_stable);
            [true, false].map(|is_stable| drain::wish(tx, id, &version(is_stable), &missing))
        } else {
            [drain::wish(tx, id, slot, &missing), Wish::Keep]
        };
        for wish in wishes {
            if wish != Wish::Keep && replace::decide(tx, pass, id, slot, wish).is_some() {
                missing.insert(id.clone());
            }
        }
    }
}
