//! A member whose files were replaced by an old copy.

use super::*;

#[test]
fn member_with_an_old_copy_of_its_log_stops_with_the_reason() {
    let settings = Settings {
        id: 1,
        applied: 1,
        committed: None,
    };
    let disk = Disk::founded(&[1, 2]);
    let mut member = Member::start(disk, settings, Entropy::from_seed(1)).unwrap();
    let mut heartbeat = Message::default();
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    (heartbeat.from, heartbeat.to, heartbeat.term) = (2, 1, 5);
    // The leader names what this member has acknowledged.
    heartbeat.commit = 33;
    member.input(Input::Receive(Box::new(heartbeat)));
    assert!(matches!(member.poll(), Err(ConsensusError::Forgotten)));
}
