//! Looks at what is on the disk, and deletes what [`Evidence::may_delete`] allows.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use orch_content::unpack::Directory;
use orch_content::{Blob, Digest, Store};
use orch_core::base::codec::{Decode as _, Encode as _};
use orch_core::objects::options::files::{FilesMode, VolumeFiles};
use orch_core::tasks::agent::holdings::{Evidence, Found, Holdings, VolumeContent};
use orchd_trust::durable;

use super::Artifacts;
use crate::engine::EngineVolume;

/// What a tracked volume has beside its data.
const OF_TRACKED_VOLUMES: [&str; 2] = ["orchd-volume.json", "orchd-copies"];

impl Artifacts {
    pub(super) async fn load_holdings(&self) -> Holdings {
        let path = self.holdings_file.clone();
        let loading = self.on_disk(move |store| Ok(read_holdings(&path, store)));
        loading.await.unwrap_or_default()
    }

    /// Writes the holdings if they differ from the `saved` ones.
    pub(super) async fn save_holdings(&self, holdings: &Holdings, saved: &mut Holdings) {
        if holdings == saved {
            return;
        }
        let (path, content) = (self.holdings_file.clone(), holdings.clone());
        match self.on_disk(move |_| write_holdings(&path, &content)).await {
            Ok(()) => saved.clone_from(holdings),
            Err(error) => tracing::debug!(%error, "cannot save the list of artifacts yet"),
        }
    }

    /// Lets a sweep take these blobs soon, however new they are, unless they are in use.
    pub(super) async fn release(&self, blobs: Vec<Blob>) {
        let releasing = self.on_disk(move |store| {
            blobs.iter().for_each(|blob| store.release(&blob.digest));
            Ok(())
        });
        drop(releasing.await);
    }

    /// `loaded` are the images that orchd has loaded, with their names.
    pub(super) async fn sweep(&self, evidence: Evidence, loaded: &[(Digest, String)]) {
        let evidence = Arc::new(evidence);
        let of_blobs = Arc::clone(&evidence);
        let sweeping = self.on_disk(move |store| {
            store.sweep(|digest, age| of_blobs.may_delete(Found::Blob { digest, age }))
        });
        if let Err(error) = sweeping.await {
            tracing::warn!(%error, "cannot remove unused blobs");
        }
        for (id, name) in loaded {
            // The engine refuses while a container of the task history has the image.
            if evidence.may_delete(Found::Image(*id))
                && self.engine.remove_image(name).await.is_ok()
            {
                tracing::info!(image = name, "removed an unused image");
            }
        }
        for volume in self.engine.volumes().await.unwrap_or_default() {
            self.sweep_volume(volume, &evidence).await;
        }
    }

    async fn sweep_volume(&self, volume: EngineVolume, evidence: &Evidence) {
        let files = VolumeFiles::from_labels(&volume.labels).ok().flatten();
        let Some(files) = files.filter(|files| files.mode == FilesMode::ReadOnly) else {
            return;
        };
        let archive = files.archive;
        let may_delete = |content| evidence.may_delete(Found::Volume { archive, content });
        // Only a volume that could go is read. With options, its data is somewhere else.
        if !volume.is_local || volume.has_options || !may_delete(VolumeContent::OwnFiles) {
            return;
        }
        let content = self.on_disk(move |_| Ok(content_of(&volume.directory)));
        if content.await.is_ok_and(may_delete) {
            // If a container still has it, the next check removes it.
            drop(self.engine.remove_volume(&volume.name).await);
        }
    }
}

fn content_of(directory: &Directory) -> VolumeContent {
    let may_exist = |name| {
        directory
            .0
            .with_file_name(name)
            .try_exists()
            .unwrap_or(true)
    };
    if OF_TRACKED_VOLUMES.into_iter().any(may_exist) {
        VolumeContent::Tracked
    } else if directory.has_only_own_files() {
        VolumeContent::OwnFiles
    } else {
        VolumeContent::Other
    }
}

fn read_holdings(path: &Path, store: &Store) -> Holdings {
    let decode = |bytes: Vec<u8>| Holdings::from_bytes(&bytes).map_err(io::Error::other);
    match fs::read(path).and_then(decode) {
        Ok(holdings) => holdings,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Holdings::default(),
        Err(error) => {
            tracing::warn!(%error, "cannot read {}: keeping all blobs", path.display());
            Holdings::of_unknown_origin(store.blobs(), SystemTime::now().into())
        }
    }
}

fn write_holdings(path: &Path, holdings: &Holdings) -> io::Result<()> {
    let bytes = holdings.to_bytes().map_err(io::Error::other)?;
    durable::write(path, &bytes)
}

#[cfg(test)]
mod tests {
    use orch_content::unpack::{Update, Wanted};

    use super::*;

    #[test]
    fn volume_counts_as_own_only_without_other_files_and_markers() {
        let volume = tempfile::tempdir().unwrap();
        let directory = Directory(volume.path().join("_data"));
        assert_eq!(content_of(&directory), VolumeContent::Other);
        fs::create_dir(&directory.0).unwrap();
        assert_eq!(content_of(&directory), VolumeContent::OwnFiles);
        let written = directory.0.join("written");
        fs::write(&written, "data").unwrap();
        assert_eq!(content_of(&directory), VolumeContent::Other);
        fs::remove_file(&written).unwrap();

        let wanted = Wanted {
            archive: Digest([1; 32]),
            update: Update::Always,
            sync: 0,
        };
        let empty_archive = || Ok(&[0_u8; 1024][..]);
        directory.update(&wanted, empty_archive).unwrap();
        assert_eq!(content_of(&directory), VolumeContent::OwnFiles);
        for name in OF_TRACKED_VOLUMES {
            fs::write(volume.path().join(name), "").unwrap();
            assert_eq!(content_of(&directory), VolumeContent::Tracked, "{name}");
            fs::remove_file(volume.path().join(name)).unwrap();
        }
        fs::write(&written, "data").unwrap();
        assert_eq!(content_of(&directory), VolumeContent::Other);
    }

    #[test]
    fn damaged_list_of_holdings_protects_every_blob() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(directory.path().join("blobs"));
        let blob = store.add(&mut &b"last copy"[..]).unwrap();
        let path = directory.path().join("holdings");
        let goes = || {
            let holdings = read_holdings(&path, &store);
            let evidence = Evidence::new(&Default::default(), &holdings, Default::default());
            evidence.may_delete(Found::Blob {
                digest: Some(blob.digest),
                age: std::time::Duration::MAX,
            })
        };
        assert!(goes());
        fs::write(&path, "{").unwrap();
        assert!(!goes());
        write_holdings(&path, &read_holdings(&path, &store)).unwrap();
        assert!(!goes());
    }
}
