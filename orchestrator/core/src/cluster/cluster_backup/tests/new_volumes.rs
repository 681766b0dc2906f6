//! The extra backups for new volumes.

use super::*;
use crate::testing::fixture::faults::with_volume;

fn deploy(bench: &mut Bench, name: &str) {
    let spec = with_volume(service_spec(name, 1), name);
    bench.create(with_labels(spec, &[("orch.volumes", "wait")]));
}

fn purpose(bench: &Bench) -> Option<Purpose> {
    job(&bench.state).map(|job| job.purpose)
}

#[test]
fn new_volumes_cause_a_backup_after_their_deployment_and_then_hourly() {
    let mut bench = scheduled();
    let next_at = record(&bench.state).unwrap().next_at;
    deploy(&mut bench, "db");
    // Its task takes a minute to become healthy.
    pass(&mut bench, 60);
    bench.run_for(10);
    deploy(&mut bench, "web");
    bench.run_for(10);
    assert_eq!(purpose(&bench), None);
    bench.run_for(10);
    assert_eq!(purpose(&bench), Some(Purpose::NewVolume));
    deploy(&mut bench, "late");
    end(&mut bench, None);
    bench.run_for(HOUR - 1);
    assert_eq!(purpose(&bench), None);
    bench.run_for(1);
    end(&mut bench, Some("no route"));
    bench.run_for(RETRY_DELAY.as_secs());
    assert_eq!(purpose(&bench), Some(Purpose::NewVolume));
    end(&mut bench, None);
    bench.run_for(2 * HOUR);
    assert_eq!(
        (purpose(&bench), record(&bench.state).unwrap().next_at),
        (None, next_at)
    );
}

#[test]
fn stuck_deployment_is_saved_too_and_the_scheduled_backup_still_follows() {
    let mut bench = scheduled();
    deploy(&mut bench, "db");
    for _ in 0..21 {
        pass(&mut bench, 15);
    }
    pass_until_due(&mut bench);
    assert_eq!(purpose(&bench), Some(Purpose::NewVolume));
    end(&mut bench, None);
    assert_eq!(purpose(&bench), Some(Purpose::Schedule));
}
