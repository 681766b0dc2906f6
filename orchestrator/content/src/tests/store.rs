//! Tests of the blob store.

use std::fs;
use std::io::{self, Read as _};
use std::time::Duration;

use super::{blob, store, sweep};
use crate::Blob;

#[test]
fn interrupted_download_resumes_and_wrong_content_is_discarded() {
    let (_directory, store) = store();
    let wanted = blob(b"0123456789");
    assert_eq!(store.resume_offset(&wanted).unwrap(), 0);
    let cut = store.resume(&wanted, &mut &b"0123"[..]).unwrap_err();
    assert_eq!(cut.kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(
        (store.has(&wanted), store.resume_offset(&wanted).unwrap()),
        (false, 4)
    );
    let wrong = store.resume(&wanted, &mut &b"xxxxxx"[..]).unwrap_err();
    assert_eq!(wrong.kind(), io::ErrorKind::InvalidData);
    assert_eq!(
        (store.has(&wanted), store.resume_offset(&wanted).unwrap()),
        (false, 0)
    );
    store.resume(&wanted, &mut &b"01234"[..]).unwrap_err();
    // An endless sender cannot fill the disk.
    store
        .resume(&wanted, &mut (&b"56789"[..]).chain(io::repeat(0)))
        .unwrap();
    assert_eq!(fs::read(store.path(&wanted.digest)).unwrap(), b"0123456789");
    let huge = Blob {
        size: u64::MAX,
        ..blob(b"")
    };
    assert_eq!(
        store.resume_offset(&huge).unwrap_err().kind(),
        io::ErrorKind::StorageFull
    );
}

#[test]
fn released_blob_stays_long_enough_for_a_push_to_retain_it_again() {
    let (_directory, store) = store();
    let layer = store.add(&mut &b"shared"[..]).unwrap();
    assert_eq!(store.retain(&layer.digest), Some(layer));
    store.release(&layer.digest);
    sweep(&store, Duration::ZERO, &blob(b""));
    assert_eq!(store.retain(&layer.digest), Some(layer));
    sweep(&store, Blob::RELEASE_PERIOD * 2, &blob(b""));
    assert!(store.has(&layer));
}

#[test]
fn sweep_keeps_blobs_that_are_in_use_or_new() {
    let (_directory, store) = store();
    let blobs = [b"a", b"b", b"c"].map(|content| store.add(&mut &content[..]).unwrap());
    store.release(&blobs[0].digest);
    store.release(&blobs[1].digest);
    sweep(&store, Blob::RELEASE_PERIOD * 2, &blobs[0]);
    assert_eq!(blobs.map(|blob| store.has(&blob)), [true, false, true]);
}
