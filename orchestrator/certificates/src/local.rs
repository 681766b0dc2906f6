//! Certificates that need no outside CA.

use std::time::SystemTime;

use orch_core::base::ids::FileId;
use orch_core::networking::http::renewal::Setback;
use orch_core::objects::http::certificate::Leaf;
use orchd_trust::pki::web;

use crate::worker::{Failure, Worker};

/// Signs with the cluster's CA for the name's domain or a parent of it, or else with a new one.
pub async fn sign(worker: &Worker) -> Result<Leaf, Failure> {
    let (name, now) = (&worker.job.name, SystemTime::now());
    let (domain, new) = (
        name.base().to_owned(),
        web::new_authority(name.base(), now)?,
    );
    let authority = worker.change_settings(move |settings| {
        let mut parents =
            std::iter::successors(Some(&*domain), |name| Some(name.split_once('.')?.1));
        let known = parents.find(|parent| settings.authorities.contains_key(*parent));
        settings
            .authorities
            .entry(known.unwrap_or(&domain).to_owned())
            .or_insert(new)
            .clone()
    });
    let file = web::issue(&authority.await?, name, now)?;
    web::read(file.as_bytes(), name, now).map_err(Failure::interrupted)
}

/// Takes the certificate from a secret.
pub fn read(worker: &Worker, id: &FileId) -> Result<Leaf, Failure> {
    let state = worker.shared.manager.state();
    let secret = state
        .file(id)
        .ok_or_else(|| Failure::interrupted("its secret was removed"))?;
    let leaf = web::read(&secret.spec.data.0, &worker.job.name, SystemTime::now());
    let name = &secret.spec.name;
    let leaf = leaf.map_err(|error| Failure::interrupted(format!("secret {name}: {error}")))?;
    // Until it is valid, it must not replace one that is.
    let delay = leaf.not_before.since(SystemTime::now().into());
    if delay.is_zero() {
        return Ok(leaf);
    }
    let start = leaf.not_before.to_utc_text();
    let message = format!("secret {name}: the certificate is valid only from {start}");
    Err(Failure::new(Setback::NotYetValid(delay), message))
}
