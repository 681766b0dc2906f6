//! What a node does with the engine's volume before a task may use it.

use super::*;
use crate::base::ids::CopyId;
use crate::objects::volume::CopyStatus::{Adopted, New, Present, Recalled, Staged};
use crate::tasks::agent::volume::{Admission, Found, Marker, admission};

#[test]
fn only_the_current_copy_is_used_and_no_other_one_is_overwritten() {
    use Admission::{Clear, Create, Install, Mark, Ready, Refuse, Wait};
    let (bench, _) = Bench::tracking(db("move"));
    let mut record = Volume::clone(&bench.volume("data"));
    record.aborts = 1;
    let current = record.current.clone().unwrap();
    let (own, other) = (current.id.clone(), CopyId::from_random(9));
    let released = |aborts| {
        Some(Marker::Released {
            id: own.clone(),
            aborts,
        })
    };
    let active = |id: &CopyId| Some(Marker::Active(id.clone()));
    let superseded = |id: &CopyId| Some(Marker::Superseded(id.clone()));
    let outdated = Refuse("its copy is outdated");
    #[rustfmt::skip]
    let cases = [
        (Present, true, active(&own), false, Ready),
        (Present, true, released(0), false, Mark),
        (Present, true, released(1), false, outdated),
        (Present, true, superseded(&own), false, outdated),
        (Recalled, true, superseded(&own), false, Mark),
        (Present, true, active(&other), false, Refuse("another copy is in its place")),
        (Present, false, None, false, Refuse("its data is missing")),
        (Staged, true, Some(Marker::Vacant), true, Install),
        (Staged, true, Some(Marker::Vacant), false, Refuse("its data is missing")),
        (New, false, None, false, Create),
        (New, true, active(&other), false, Clear),
        (Adopted, true, None, false, Mark),
        (Adopted, true, superseded(&other), false, outdated),
    ];
    for (status, exists, marker, is_beside, expected) in cases {
        let (mut current, found) = (
            current.clone(),
            Found {
                exists,
                marker,
                is_beside,
            },
        );
        current.status = status;
        assert_eq!(
            admission(&record, &current, &found),
            expected,
            "{status:?} {found:?}"
        );
        let unverified = Volume {
            is_unverified: true,
            ..record.clone()
        };
        assert_eq!(admission(&unverified, &current, &found), Wait);
    }
}
