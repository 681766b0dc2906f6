//! Which snapshots of other writers a user can delete.

use std::collections::BTreeSet;

use super::restores::Site;
use super::*;
use crate::base::ids::ClusterId;
use crate::volumes::snapshots::host;
use crate::volumes::volume_lifecycle::inherited::{Selection, removable};

/// Each snapshot is followed by its receipt.
const OLDER: &str = "00000000";
const NEWER: &str = "00000002";

/// A cluster with two snapshots of `data`, and the selection of its writer.
fn original() -> (Site, ServiceId, Selection<'static>) {
    let mut site = Site::new();
    let id = site.deploy("db", &["data"], &[]);
    site.work();
    site.back_up("data");
    site.work();
    let selection = Selection {
        writer: Some(site.bench.state.cluster().unwrap().writer().id().clone()),
        ..Selection::default()
    };
    (site, id, selection)
}

fn doomed(site: &Site, selection: &Selection<'_>) -> Result<Vec<String>, String> {
    let catalog = site.catalog();
    let all = removable(&site.bench.state, &catalog, selection)?;
    Ok(all.iter().map(|snapshot| snapshot.id.clone()).collect())
}

#[test]
fn predecessor_must_be_named_even_if_it_has_saved_nothing_since() {
    let (mut site, _, named) = original();
    assert_eq!(doomed(&site, &Selection::default()), Ok(Vec::new()));
    assert_says(&doomed(&site, &named).unwrap_err(), &["is this cluster"]);
    site.go_back_to(site.bench.state.clone());
    let hint = format!("--writer {:.12}", named.writer.as_ref().unwrap().as_str());
    assert_says(&doomed(&site, &Selection::default()).unwrap_err(), &[&hint]);
    assert_eq!(doomed(&site, &named).unwrap(), [OLDER]);
}

#[test]
fn only_confirmed_snapshots_that_are_still_unneeded_are_deleted() {
    let (mut site, _, named) = original();
    site.go_back_to(site.bench.state.clone());
    let shown = BTreeSet::from_iter(doomed(&site, &named).unwrap());
    let confirmed = Selection {
        confirmed: Some(&shown),
        ..named.clone()
    };
    site.restore("data", None);
    site.work();
    site.back_up("data");
    site.work();
    assert_eq!(doomed(&site, &named).unwrap(), [OLDER, NEWER]);
    assert_eq!(doomed(&site, &confirmed).unwrap(), [OLDER]);
    site.restore("data", Some(OLDER.to_owned()));
    assert_eq!(doomed(&site, &confirmed), Ok(Vec::new()));
}

#[test]
fn removed_volume_keeps_the_snapshot_that_a_restore_would_take() {
    let (mut site, id, mut named) = original();
    site.remove(&id, "data");
    site.go_back_to(site.bench.state.clone());
    named.volume = Some("data");
    assert_eq!(doomed(&site, &named).unwrap(), [OLDER]);
}

#[test]
fn writer_of_an_unrelated_cluster_is_refused_but_not_a_restored_copy() {
    let (mut site, _, mut named) = original();
    let other = ClusterId::from_random(u128::MAX);
    site.listed[0].host = host(&other);
    let cluster = named.writer.replace(other).unwrap();
    assert_says(&doomed(&site, &named).unwrap_err(), &["unrelated cluster"]);
    site.listed[0].tags.push(format!("cluster={cluster}"));
    assert_eq!(doomed(&site, &named).unwrap(), [OLDER]);
}
