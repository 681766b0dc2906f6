//! The volumes that services use, as parts of the web UI's view.

use orch_api_types::orch;
use orch_core::monitoring::problems::{self, Kind};
use orch_core::objects::options::volumes::Policy;
use orch_core::objects::token::Scope;
use orch_core::store::State;
use orchd_cluster::manager::now;
use serde_json::{Value, json};

use super::audience::Audience;
use crate::convert::scalar::millis;
use crate::convert::volume;

pub fn parts(state: &State, audience: &Audience) -> impl Iterator<Item = (String, Value)> {
    let is_shown =
        |of: &orch::Volume| !of.services.is_empty() || of.policy != Policy::Prefer.as_str();
    let shown = volume::all(state).into_values().filter(is_shown);
    let shown = shown.filter(move |volume| is_visible(state, &audience.scope, volume));
    shown.map(|volume| {
        (
            format!("volume/{}", volume.name),
            part(state, audience, volume),
        )
    })
}

fn part(state: &State, audience: &Audience, volume: orch::Volume) -> Value {
    let record = state.volume(&volume.name);
    let problems = record.map(|record| problems::of_volume(state, record, now()));
    let has = |kind| {
        problems
            .iter()
            .flatten()
            .any(|problem| problem.key.kind == kind)
    };
    let (word, tone, why) = if has(Kind::VolumeUnavailable)
        || (has(Kind::VolumeMoveFailed) && volume.operation.is_none())
    {
        ("blocked", "bad", volume.problem)
    } else if let Some(operation) = volume.operation {
        (
            "busy",
            "busy",
            format!("{}: {}", operation.status, operation.progress),
        )
    } else if has(Kind::BackupPassedOver) {
        ("data missing", "bad", volume.passed_over)
    } else if has(Kind::VerificationFailed) {
        let error = volume.verification.unwrap_or_default().error;
        ("verification failed", "bad", error)
    } else if has(Kind::BackupFailed) {
        ("backup failed", "bad", volume.backup_error)
    } else if has(Kind::BackupOverdue) {
        ("backup overdue", "bad", String::new())
    } else if has(Kind::RetentionFailed) {
        ("retention failed", "bad", volume.retention_error)
    } else if volume.services.is_empty() {
        ("unused", "idle", String::new())
    } else {
        ("in use", "good", volume.backup_warning)
    };
    let nodes = |current: bool| {
        let copies = volume.copies.iter().filter(|copy| copy.current == current);
        Vec::from_iter(copies.map(|copy| copy.node.clone()))
    };
    json!({
        "name": volume.name,
        "policy": volume.policy,
        "state": word,
        "tone": tone,
        "why": audience.error(&why),
        "nodes": nodes(true),
        "others": nodes(false),
        "services": volume.services,
        "size": record.and_then(|record| record.size).map(approximate_size),
        "repository": volume.backup_repository,
        "verified": record.and_then(|record| Some(millis(record.backups.verified.as_ref()?.at))),
        "next": volume.next_backup,
        "backup": record.and_then(|of| Some(millis(of.backups.last.as_ref()?.taken_at))),
    })
}

/// A login with stacks sees the volumes that only its services use.
pub fn is_visible(state: &State, scope: &Scope, volume: &orch::Volume) -> bool {
    let is_own = |name: &String| state.is_service_in(scope, name);
    *scope == Scope::Cluster || (!volume.services.is_empty() && volume.services.iter().all(is_own))
}

/// Nodes report a size again only when it has changed by a tenth, and by a megabyte.
fn approximate_size(bytes: u64) -> String {
    match bytes {
        ..1_000_000 => "< 1MB".to_owned(),
        _ => format!("~{}", orch_units::decimal_size(bytes)),
    }
}
