//! Limits how many conversations each client address and each service may have in the connection
//! table, see [`orch_ebpf_common::share`].

use orch_ebpf_common::share::counts_for_service;

use crate::conntrack::flow::REPLY;
use crate::kernel::clock::now;
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};
use crate::state::shared::field;

/// Counts a new conversation for its client in the second `now`. If the client uses a published
/// port and is not a task, also counts the conversation for the port's service. `false` if the
/// client or the service has used up its share of the connection table. If the shares have expired,
/// because no daemon renews them, nothing is counted, and the result is `true`.
///
/// Also sets `scratch.owner` to the client's index in the maps `OPENED` and `HELD`.
#[inline(always)]
pub fn take(scratch: &mut Scratch, now: u32) -> bool {
    take_share(scratch, now)
}

/// Does the work of [`take`]: counts a new conversation, and returns `false` if its client or its
/// service has used up its share of the connection table. The function is exported so that the
/// verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn take_share(scratch: *mut Scratch, now: u32) -> bool {
    // SAFETY: the only caller, `take`, makes the pointer from a mutable reference.
    let (Some(scratch), Some(sharing)) = (unsafe { scratch.as_mut() }, maps::sharing()) else {
        return false;
    };
    scratch.sharing = sharing.get();
    let (key, flow, sharing) = (&scratch.key, &scratch.forward, &scratch.sharing);
    let client = sharing.place_of_client(key, flow.origin);
    scratch.owner = client;
    if now > sharing.until {
        return true;
    }
    if !sharing.has_room(maps::held(client), maps::count_opened(client, now)) {
        return false;
    }
    if !counts_for_service(key, flow) {
        return true;
    }
    let service = sharing.place_of_service(flow.service);
    sharing.has_room_for_service(maps::held(service), maps::count_opened(service, now))
}

/// Whether the conversation of `scratch.forward`, which has just been proven, may take room. It may
/// have begun while there was more. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn may_keep() -> bool {
    let (Ok(scratch), Some(sharing)) = (scratch(), maps::sharing()) else {
        return false;
    };
    scratch.sharing = sharing.get();
    let sharing = &scratch.sharing;
    if sharing.free > sharing.reserve / 2 || now() > sharing.until {
        return true;
    }
    let (key, flow) = match scratch.forward.origin {
        REPLY => (&scratch.reply_key, &scratch.reply),
        _ => (&scratch.key, &scratch.forward),
    };
    let of_service = || maps::held(sharing.place_of_service(flow.service));
    sharing.has_room(maps::held(sharing.place_of_client(key, flow.origin)), 0)
        && (!counts_for_service(key, flow) || sharing.has_room_for_service(of_service(), 0))
}

/// Takes a proven conversation off the room. If CPUs race here, the daemon's next count finds it.
#[inline(always)]
pub fn take_room() {
    if let Some(sharing) = maps::sharing() {
        let free = field!(sharing.free);
        free.set(free.get().saturating_sub(1));
    }
}
