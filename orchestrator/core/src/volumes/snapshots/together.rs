//! Takes the volumes of one backup from the same instant.

use std::collections::BTreeMap;

use super::catalog::Catalog;
use super::choice::{Chosen, NoChoice, Viewpoint, offer};
use super::tags::VolumeSnapshot;
use crate::base::ids::FileId;
use crate::objects::operation::Restore;

impl Viewpoint<'_> {
    /// This volume's snapshot in the backup of `lead`.
    pub fn choose_beside<'a>(
        &self,
        catalog: &'a Catalog,
        lead: &VolumeSnapshot,
    ) -> Result<Chosen<'a>, NoChoice> {
        let (name, other) = (self.volume, &lead.volume);
        let snapshot = catalog.beside(lead, name).ok_or_else(|| {
            NoChoice::Doubt(format!(
                "volume {name} was saved together with {} of {other}, but its own snapshot is \
                 missing: choose another backup with \"volume restore --snapshot ID\"",
                lead.describe()
            ))
        })?;
        let mut chosen = self.choose(catalog, Some(&snapshot.id))?;
        if let Some(best) = self.best(catalog).filter(|best| best.id != snapshot.id) {
            let reason = format!("it was saved together with {other}, and so takes the place of");
            chosen.notes.push(offer(&reason, best));
        }
        Ok(chosen)
    }
}

/// The snapshots that a restore takes, by the volume to restore. `catalogs` has its repositories by
/// their secrets.
pub fn choose_all<'a>(
    restore: &Restore,
    catalogs: &'a BTreeMap<FileId, Catalog>,
) -> Result<BTreeMap<String, Chosen<'a>>, NoChoice> {
    let mut wanted = Vec::from_iter(&restore.snapshots);
    wanted.sort_by_key(|(_, choice)| choice.is_companion);
    let mut taken = Vec::<(String, Chosen<'a>)>::new();
    for (name, choice) in wanted {
        let unread = || NoChoice::Missing(format!("the repository of {name} was not read"));
        let catalog = catalogs.get(&choice.secret).ok_or_else(unread)?;
        let mut leads = taken.iter().map(|(_, chosen)| chosen.snapshot);
        let viewpoint = Viewpoint::from(choice);
        let lead = leads.find(|lead| lead.companions.contains(&choice.volume));
        let chosen = match lead {
            Some(lead) if choice.is_companion => viewpoint.choose_beside(catalog, lead)?,
            Some(_) | None => viewpoint.choose(catalog, choice.id.as_deref())?,
        };
        taken.push((name.clone(), chosen));
    }
    let backups = taken.iter().map(|(_, chosen)| chosen.snapshot);
    let backups = BTreeMap::from_iter(backups.map(|own| (&own.volume, &own.backup)));
    for (name, chosen) in &mut taken {
        let snapshot = chosen.snapshot;
        let mut apart = Vec::from_iter(snapshot.companions.iter().cloned());
        apart.retain(|other| backups.get(other) != Some(&&snapshot.backup));
        if !apart.is_empty() && *name == snapshot.volume {
            chosen.notes.push(format!(
                "it was saved together with {}: to restore all from that instant, run \"orchctl \
                 volume restore --snapshot {:.8} {name}\"",
                apart.join(", "),
                snapshot.id
            ));
        }
    }
    Ok(BTreeMap::from_iter(taken))
}
