//! The moves of CI with Debian 12's original rsync at both ends.

use anyhow::Result;

use crate::volumes::moves;

#[test]
fn data_follows_its_task_between_hosts_with_the_oldest_rsync() -> Result<()> {
    moves::play(&[2, 3])
}
