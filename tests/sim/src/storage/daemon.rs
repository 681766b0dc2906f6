//! What a host's daemon does with its volumes. The decisions are the real ones. Checks that it
//! never deletes the last copy of a write.

use std::collections::BTreeMap;

use orch_core::base::ids::CopyId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::cloning::Cloning;
use orch_core::objects::disk::{DiskCopy, StagingSource};
use orch_core::objects::operation::{
    Backup, Check, CopyEvent, OperationEvent, Phase, Progress, Restore, VolumeReport, Work,
};
use orch_core::objects::options::volumes::Consistency;
use orch_core::objects::replaced::Archive;
use orch_core::objects::{Operation, Volume};
use orch_core::tasks::agent::deletion::{Case, Evidence, Verdict, decide};
use orch_core::tasks::agent::volume::{Marker, differences};
use orch_core::volumes::snapshots::{self, Listed, Retention, Upload, Viewpoint};

use super::History;
use super::disk::Copy;
use super::repository::{RetentionRequest, Saved};
use crate::dice::Dice;
use crate::host::Host;
use crate::{Excuse, Violation, ensure};

/// One step of one host's daemon.
pub(crate) struct Daemon<'a> {
    pub hosts: &'a mut [Host],
    pub index: usize,
    /// The hosts whose daemons it can reach, itself included.
    pub peers: Vec<usize>,
    pub history: &'a mut History,
    pub dice: &'a mut Dice,
    pub now: Timestamp,
    /// Whether operations fail and disks are short at random.
    pub has_faults: bool,
}

fn failed(reason: &str) -> OperationEvent {
    OperationEvent::Failed(reason.to_owned())
}

fn done() -> OperationEvent {
    OperationEvent::Done(Progress::default())
}

impl Daemon<'_> {
    /// Returns the reports for the leader.
    pub(crate) fn run(&mut self) -> Result<Vec<VolumeReport>, Violation> {
        let host = &self.hosts[self.index];
        let Some(assignment) = host.assignment().filter(|_| host.alive).cloned() else {
            return Ok(Vec::new());
        };
        let (own, mut reports) = (host.id.clone(), Vec::new());
        let mut add = |name: &String, events: Vec<(CopyId, CopyEvent)>| {
            reports.extend(events.into_iter().map(|(id, event)| {
                let name = name.clone();
                VolumeReport::Copy { name, id, event }
            }));
        };
        for (name, record) in &assignment.volumes {
            add(name, self.keep(record));
        }
        for (name, disk) in self.hosts[self.index].disk.inventory() {
            let record = assignment.volumes.get(&name).map(AsRef::as_ref);
            for copy in &disk.copies {
                add(&name, self.dispose(&name, copy, record)?);
            }
        }
        self.history
            .repository
            .apply_retention(&own, &assignment, self.dice)?;
        for operation in assignment.operations.values() {
            if operation.worker == own {
                let (id, phase) = (operation.id.clone(), operation.phase);
                let event = self.carry_out(operation, &assignment)?;
                reports.extend(event.map(|event| VolumeReport::Operation { id, phase, event }));
            }
        }
        Ok(reports)
    }

    fn keep(&mut self, record: &Volume) -> Vec<(CopyId, CopyEvent)> {
        let (host, mut events) = (&mut self.hosts[self.index], Vec::new());
        if let Some(current) = record.current.iter().find(|own| own.place.node == host.id) {
            let own = match host.disk.provide(&host.id, record) {
                Ok(true) if !record.is_present() => Some(CopyEvent::Usable),
                Err(why) if record.operation.is_none() && current.fault.is_none() => {
                    Some(CopyEvent::Faulty(why.to_owned()))
                }
                Ok(_) | Err(_) => None,
            };
            events.extend(own.map(|own| (current.id.clone(), own)));
        }
        let disk = host.disk.0.get_mut(&record.name).map(|directory| {
            directory.retire_if_superseded(record);
            directory.inventory()
        });
        events.extend(differences(record, &host.id, &disk.unwrap_or_default()));
        events
    }

    fn evidence(&self, name: &str, record: Option<&Volume>) -> Evidence {
        let peers = self.peers.iter().map(|index| &self.hosts[*index]);
        let directories = peers.clone().filter_map(|peer| peer.disk.0.get(name));
        let owner = record.and_then(Volume::owner);
        Evidence {
            copies: directories.flat_map(|own| own.inventory().copies).collect(),
            has_owner_responded: peers.clone().any(|peer| Some(&peer.id) == owner),
        }
    }

    fn dispose(
        &mut self,
        name: &str,
        copy: &DiskCopy,
        record: Option<&Volume>,
    ) -> Result<Vec<(CopyId, CopyEvent)>, Violation> {
        let case = Case {
            is_disk_short: self.has_faults && self.dice.percent(2),
            has_snapshot: copy.is_staged() || self.is_archived(name, &copy.id),
            ..Case::of(copy, record, &self.hosts[self.index].id)
        };
        if case.is_disk_short && case.listed.is_some_and(|old| old.expires_at().is_some()) {
            return Ok(vec![(copy.id.clone(), CopyEvent::InTheWay)]);
        }
        if !case.is_candidate() {
            return Ok(Vec::new());
        }
        let evidence = self.evidence(name, record);
        let verdict = decide(&Case {
            evidence: Some(&evidence),
            ..case
        });
        let directory = self.hosts[self.index].disk.0.get_mut(name);
        let directory = directory.filter(|_| verdict == Verdict::Delete);
        if let Some(Copy { head, .. }) = directory.and_then(|own| own.remove(&copy.id)) {
            let is_removed = (self.history.of(name).removed).contains(&(copy.id.clone(), head));
            ensure!(
                crate::Check::DeletionKeepsLastCopy,
                self.history.has_survived(self.hosts, name, head)
                    || Excuse::RemovedByUser.given(is_removed),
                "the last copy of write {head} to {name} is deleted: {case:#?} {evidence:#?}"
            );
        }
        let events = case.events(verdict).into_iter();
        Ok(events.map(|event| (copy.id.clone(), event)).collect())
    }

    fn carry_out(
        &mut self,
        operation: &Operation,
        assignment: &Assignment,
    ) -> Result<Option<OperationEvent>, Violation> {
        if self.has_faults && self.dice.percent(2) {
            return Ok(Some(failed("the disk is full")));
        }
        Ok(match (&operation.work, operation.phase) {
            (_, Phase::Prepared | Phase::Stopping) => None,
            _ if self.dice.percent(60) => Some(OperationEvent::Progress(Progress::default())),
            (Work::Restore(restore), _) => Some(self.fetch(operation, restore)?),
            (Work::Check(check), _) => Some(self.survey(check)),
            (Work::Archive(archive), _) => Some(self.archive(archive)),
            (Work::Clone(cloning), _) => self.clone_volumes(operation, cloning),
            (Work::Move { .. }, _) => self.copy(operation),
            (Work::Backup(backup), Phase::Uploading) => self.save(operation, backup, assignment),
            (Work::Backup(backup), _) => match self.copy(operation) {
                Some(OperationEvent::Done(_)) if backup.method.consistency != Consistency::Stop => {
                    self.save(operation, backup, assignment)
                }
                event => event,
            },
        })
    }

    fn stage(&mut self, name: &str, id: &CopyId, copy: Copy) {
        let directory = self.hosts[self.index].disk.0.entry(name.into());
        let directory = directory.or_default();
        directory.marker.get_or_insert(Marker::Vacant);
        let is_used = |known: &Copy| known.lineage.is_some();
        if !(directory.copies()).any(|(other, known)| other == id && is_used(known)) {
            directory.beside.insert(id.clone(), copy);
        }
    }

    /// One pass. `None` while the source cannot serve it. A real source also checks that no
    /// container runs during the final pass; here the leader alone must see to that.
    fn copy(&mut self, operation: &Operation) -> Option<OperationEvent> {
        let mut peers = self.peers.iter().copied();
        let source = peers.find(|peer| Some(&self.hosts[*peer].id) == operation.source.as_ref())?;
        let assignment = self.hosts[source].assignment()?.clone();
        if assignment.operations.get(&operation.id)?.phase != operation.phase {
            return None;
        }
        let is_final = operation.phase == Phase::Finishing;
        for name in &operation.copied_volumes() {
            let record = assignment.volumes.get(name)?;
            let id = record.current.as_ref()?.id.clone();
            let directory = self.hosts[source].disk.0.get_mut(name).filter(|found| {
                found.id_in_place() == Some(&id)
                    && !matches!(found.marker, Some(Marker::Superseded(_)))
            });
            let Some(directory) = directory else {
                return Some(failed("its data is missing"));
            };
            if is_final && matches!(operation.work, Work::Move { .. }) {
                let aborts = record.aborts;
                directory.marker = Some(Marker::Released { id, aborts });
                directory.data.release = Some((operation.id.clone(), self.now));
            }
            let copy = Copy {
                head: directory.data.head,
                staging: Some((record.staging_source(), is_final)),
                ..Copy::default()
            };
            self.stage(name, &operation.id, copy);
        }
        Some(done())
    }

    /// The source's data counts as the first write to each new volume.
    fn clone_volumes(
        &mut self,
        operation: &Operation,
        cloning: &Cloning,
    ) -> Option<OperationEvent> {
        let event = self.copy(operation)?;
        if event != done() {
            return Some(event);
        }
        for (source, name) in &cloning.targets {
            let directory = self.hosts[self.index].disk.0.get_mut(source)?;
            let capture = directory.remove(&operation.id)?;
            let staging = capture.staging.map(|(origin, _)| (origin, true));
            self.stage(
                name,
                &operation.id,
                Copy {
                    head: 1,
                    staging,
                    ..Copy::default()
                },
            );
            let writes = self.history.of(name);
            if writes.latest() == 0 {
                writes.parents.push(0);
            }
        }
        Some(event)
    }

    fn save(
        &mut self,
        operation: &Operation,
        backup: &Backup,
        assignment: &Assignment,
    ) -> Option<OperationEvent> {
        let upload = Upload {
            id: CopyId::from_random(self.dice.bits()),
            stamp: backup.stamp.clone(),
        };
        let (host, mut parts) = (&self.hosts[self.index], Vec::new());
        for name in &operation.volumes {
            let directory = host.disk.0.get(name);
            let Some(capture) = directory.and_then(|own| own.beside.get(&operation.id)) else {
                return Some(failed("its data is missing"));
            };
            let tags = upload.tags(name, assignment.volumes.get(name)?.timeline());
            parts.push((name.clone(), capture.head, tags));
        }
        let sizes = operation.volumes.iter().map(|name| (name.clone(), 0));
        parts.push((String::new(), 0, upload.receipt_tags(&sizes.collect())));
        let (repository, began_at) = (&mut self.history.repository, operation.meta.created_at);
        let (time, mut ids) = (repository.clock(self.now, self.dice), BTreeMap::new());
        for (volume, head, tags) in parts {
            let id = format!("{:032x}", self.dice.bits());
            if !volume.is_empty() {
                let retention = Retention {
                    operation: operation.id.clone(),
                    rules: backup.method.keep.clone(),
                    checkpoint_rules: backup.checkpoint_rules.clone(),
                    latest: id.clone(),
                    now: time.min(began_at),
                };
                let writer = backup.writer.clone();
                repository.request(&host.id, &volume, RetentionRequest { writer, retention });
                ids.insert(volume.clone(), id.clone());
            }
            repository.saved.push(Saved {
                listed: Listed {
                    id,
                    time,
                    host: snapshots::host(&backup.writer),
                    tags,
                    size: None,
                },
                volume,
                head,
                author: repository.line.clone(),
                began_at,
                is_replaced: false,
                is_deleted: false,
            });
        }
        Some(OperationEvent::Saved {
            snapshots: ids,
            pause: None,
            flaw: None,
            message: String::new(),
        })
    }

    fn head_of(&self, name: &str, id: &CopyId) -> Option<u64> {
        let mut copies = self.hosts[self.index].disk.0.get(name)?.copies();
        Some(copies.find(|(own, _)| *own == id)?.1.head)
    }

    fn is_archived(&self, name: &str, id: &CopyId) -> bool {
        let (head, mut saved) = (self.head_of(name, id), self.history.repository.present());
        saved.any(|it| it.is_replaced && it.volume == name && Some(it.head) == head)
    }

    fn archive(&mut self, archive: &Archive) -> OperationEvent {
        let Some(head) = self.head_of(&archive.volume, &archive.copy) else {
            return failed("its data is missing");
        };
        let upload = Upload {
            id: CopyId::from_random(self.dice.bits()),
            stamp: Some(archive.stamp.clone()),
        };
        let [snapshot, receipt] = [(); 2].map(|()| format!("{:032x}", self.dice.bits()));
        let sizes = BTreeMap::from([(archive.volume.clone(), 0)]);
        let repository = &mut self.history.repository;
        for (id, volume, tags) in [
            (
                snapshot.clone(),
                archive.volume.clone(),
                upload.tags_of_replaced(archive, None),
            ),
            (receipt, String::new(), upload.receipt_tags(&sizes)),
        ] {
            let (time, host) = (archive.time, snapshots::host(archive.stamp.writer.id()));
            repository.saved.push(Saved {
                listed: Listed {
                    id,
                    time,
                    host,
                    tags,
                    size: None,
                },
                volume,
                head,
                author: repository.line.clone(),
                began_at: archive.time,
                is_replaced: true,
                is_deleted: false,
            });
        }
        OperationEvent::Saved {
            snapshots: BTreeMap::from([(archive.volume.clone(), snapshot)]),
            pause: None,
            flaw: None,
            message: String::new(),
        }
    }

    fn survey(&mut self, check: &Check) -> OperationEvent {
        let catalog = self.history.repository.read(self.dice);
        let earlier = Viewpoint::from(&check.subject).earlier(&catalog);
        let found = OperationEvent::Surveyed(earlier.map(|snapshot| snapshot.summary()));
        catalog.gap().map_or(found, OperationEvent::Failed)
    }

    fn fetch(
        &mut self,
        operation: &Operation,
        restore: &Restore,
    ) -> Result<OperationEvent, Violation> {
        let secrets = operation.secrets().into_iter().cloned();
        let catalogs = secrets.map(|secret| (secret, self.history.repository.read(self.dice)));
        let (catalogs, mut progress) = (BTreeMap::from_iter(catalogs), Progress::default());
        let all = match snapshots::choose_all(restore, &catalogs) {
            Ok(all) => all,
            Err(error) => return Ok(OperationEvent::Failed(error.to_string())),
        };
        for (name, chosen) in all {
            let (repository, choice) = (&self.history.repository, &restore.snapshots[&name]);
            let id = chosen.snapshot.id.clone();
            let is_named = choice.id.is_some() && repository.named.contains(&id);
            if !is_named && !choice.is_companion && !restore.is_automatic {
                repository.check_default(&chosen)?;
            }
            let saved = repository.present().find(|own| own.listed.id == id);
            let copy = Copy {
                head: saved.map_or(0, |own| own.head),
                staging: Some((StagingSource::Snapshot(id), true)),
                ..Copy::default()
            };
            self.stage(&name, &operation.id, copy);
            // From here on, the leader may commit it at any time.
            self.history.of(&name).is_replaced = true;
            progress.fetched.insert(name, chosen.report());
        }
        Ok(OperationEvent::Done(progress))
    }
}
