//! Deletes expired bans from the store. The data plane ignores them, so there is no hurry.

use std::time::Duration;

use crate::base::time::Timestamp;
use crate::objects::ban::Until;
use crate::store::{ObjectKey, Tx};

/// Deletes the bans that expired at least one `period` before the last multiple of it, so that many
/// bans need few passes. Returns when the next ones are due.
pub(crate) fn delete_expired(tx: &mut Tx<'_>, period: Duration) -> Option<Timestamp> {
    let step = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX);
    let (mut expired, mut next) = (Vec::new(), None);
    for ban in tx.bans() {
        let Until::Time(end) = ban.until else {
            continue;
        };
        let due = Timestamp::from_nanos((end.as_nanos() / step + 2).saturating_mul(step));
        match due <= tx.now() {
            true => expired.push(ObjectKey::Ban(ban.range)),
            false => next = Some(due.min(next.unwrap_or(due))),
        }
    }
    expired.into_iter().for_each(|key| tx.remove(key));
    next
}
