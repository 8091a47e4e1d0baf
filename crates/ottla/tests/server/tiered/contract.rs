//! The contract of `ObjectStore`, which the core relies on with every provider.

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_seaweedfs::SeaweedFs;
use ottla_server::remote_storage::open_url;
use ottla_storage::remote::{ObjectInfo, ObjectStore, RemoteError, RemoteErrorKind, RemoteStorage};
use rustix::process::Signal;

use super::fixture::{Store, pattern};
use super::proxy::{Fault, Proxy};
use crate::harness::TIMEOUT;

/// The default size of the parts of an upload.
const PART_SIZE: u64 = 8 << 20;

fn open(url: &str, timeout: Duration) -> Arc<RemoteStorage> {
    open_url(url, &SeaweedFs::credentials().into_iter().collect(), timeout).unwrap()
}

fn upload(store: &dyn ObjectStore, key: &str, bytes: &Bytes) -> Result<(), RemoteError> {
    store.upload(key, bytes.len() as u64, &|range| Ok(bytes.slice(range.start as usize..range.end as usize)))
}

fn check_contract(server: &Store) {
    let storage = open(&server.url(), TIMEOUT);
    let keys = || server.keys();
    check_objects(storage.store(), &keys);
    check_uploads(storage.store(), open(&server.url(), TIMEOUT).store(), &keys);
}

/// `keys` returns what the store really holds.
fn check_objects(store: &dyn ObjectStore, keys: &dyn Fn() -> BTreeSet<String>) {
    const ESCAPED: &str = "d/a b+c%41~é#x?[1]&=";
    let kind = |result: Result<Bytes, RemoteError>| result.map_err(|error| error.kind);
    for range in [None, Some(0..1), Some(0..0)] {
        assert_eq!(kind(store.get("d/a", range)), Err(RemoteErrorKind::Missing));
    }
    assert_eq!(store.list("d/"), Ok(Vec::new()));

    store.put("d/a", "replaced".into()).unwrap();
    store.put("d/a", "0123456789".into()).unwrap();
    assert_eq!(store.create("d/a", "ignored".into()), Ok(false));
    assert_eq!(store.create("d/e/empty", Bytes::new()), Ok(true));
    upload(store, ESCAPED, &"x".into()).unwrap();
    store.put("d2/a", "other".into()).unwrap();
    let all = ["d/a", ESCAPED, "d/e/empty", "d2/a"].map(str::to_owned);
    assert_eq!(keys(), all.iter().cloned().collect());

    assert_eq!(store.get("d/a", None).unwrap(), "0123456789");
    for (range, expected) in [(2..5, "234"), (8..99, "89"), (3..3, ""), (10..11, ""), (50..99, "")] {
        assert_eq!(store.get("d/a", Some(range)), Ok(expected.into()));
    }
    assert_eq!(store.get("d/e/empty", None), Ok(Bytes::new()));
    assert_eq!(store.get(ESCAPED, None), Ok("x".into()));
    let mut listed = store.list("d/").unwrap();
    listed.sort();
    let expected = [("d/a", 10), (ESCAPED, 1), ("d/e/empty", 0)];
    assert_eq!(listed, expected.map(|(key, size)| ObjectInfo { key: key.to_owned(), size }));

    store.delete(&[]).unwrap();
    store.delete(&[&["d/absent".to_owned()], &all[..]].concat()).unwrap();
    assert_eq!((keys(), store.list("d/")), (BTreeSet::new(), Ok(Vec::new())));
}

/// `other` is a second client of the same store.
fn check_uploads(store: &dyn ObjectStore, other: &dyn ObjectStore, keys: &dyn Fn() -> BTreeSet<String>) {
    let bytes = pattern(0, 2 * PART_SIZE as usize + 5);
    upload(store, "u/whole", &bytes).unwrap();
    other.abort_upload("u/whole").unwrap();
    assert!(other.get("u/whole", None).unwrap() == bytes);
    for size in [5, bytes.len()] {
        store.upload("u/copy", size as u64, &|range| store.get("u/whole", Some(range))).unwrap();
        assert!(other.get("u/copy", None).unwrap() == bytes[..size]);
    }
    store.delete(&["u/copy".to_owned()]).unwrap();
    assert_eq!(keys(), BTreeSet::from(["u/whole".to_owned()]));
    store.delete(&["u/whole".to_owned()]).unwrap();

    // Four parts are in flight, so the fifth is read after the first has arrived.
    let interrupted = |later_size: usize, interrupt: &dyn Fn() -> RemoteError| {
        let read = |range: Range<u64>| {
            assert!(range.end - range.start <= PART_SIZE);
            match range.start / PART_SIZE {
                0 => Ok(bytes.slice(..PART_SIZE as usize)),
                1..4 => Ok(bytes.slice(..later_size)),
                _ => Err(interrupt()),
            }
        };
        store.upload("u/partial", 4 * PART_SIZE + 1, &read)
    };
    let error = RemoteError::new(RemoteErrorKind::Corrupt, "local", "unreadable");
    assert_eq!(interrupted(PART_SIZE as usize, &|| error.clone()), Err(error));
    assert_eq!(keys(), BTreeSet::new());

    // Like a killed process, the unwinding call removes nothing. Its short parts arrive before the first.
    catch_unwind(AssertUnwindSafe(|| interrupted(1, &|| resume_unwind(Box::new(()))))).unwrap_err();
    assert!(keys().len() > 1, "there is a marker, and a part");
    assert_eq!(other.get("u/partial", None).unwrap_err().kind, RemoteErrorKind::Missing);
    other.abort_upload("u/partial").unwrap();
    assert_eq!(keys(), BTreeSet::new());

    // An outage also leaves the parts, and the upload is then repeated under the same key.
    catch_unwind(AssertUnwindSafe(|| interrupted(1, &|| resume_unwind(Box::new(()))))).unwrap_err();
    upload(store, "u/partial", &bytes).unwrap();
    assert!(other.get("u/partial", None).unwrap() == bytes);
    assert_eq!(keys(), BTreeSet::from(["u/partial".to_owned()]));
    store.delete(&["u/partial".to_owned()]).unwrap();
}

/// Returns the kinds of the errors of all operations.
fn failures(store: &dyn ObjectStore) -> Vec<Result<(), RemoteErrorKind>> {
    let results = [
        store.get("d/a", None).map(drop),
        store.list("d/").map(drop),
        store.delete(&["d/a".to_owned()]),
        store.abort_upload("d/a"),
        store.put("d/a", "x".into()),
        store.create("d/b", "x".into()).map(drop),
        upload(store, "d/c", &pattern(0, PART_SIZE as usize + 1)),
    ];
    results.map(|result| result.map_err(|error| error.kind)).into()
}

#[test]
fn directory_fulfills_the_contract() {
    let store = Store::directory();
    check_contract(&store);
    let Store::Directory(dir) = &store else { unreachable!() };
    assert_eq!(dir.path().read_dir().unwrap().count(), 0, "empty directories are removed");
}

#[test]
fn upload_to_directory_fails_if_it_is_aborted_between_its_parts() {
    let store = Store::directory();
    let Store::Directory(dir) = &store else { unreachable!() };
    let read = |range: Range<u64>| {
        if range.start == 4 * PART_SIZE {
            std::fs::remove_file(dir.path().join("u#1")).unwrap();
        }
        Ok(pattern(0, (range.end - range.start) as usize))
    };
    assert!(open(&store.url(), TIMEOUT).store().upload("u", 4 * PART_SIZE + 1, &read).is_err());
    assert!(!store.keys().contains("u"));
}

#[test]
fn s3_fulfills_the_contract() {
    check_contract(&Store::s3());
}

#[test]
fn missing_directory_is_neither_created_nor_reported_as_lost_objects() {
    let storage = open(&format!("{}/absent", Store::directory().url()), TIMEOUT);
    assert_eq!(failures(storage.store()), [Err(RemoteErrorKind::Denied); 7]);
}

#[test]
fn s3_every_call_is_retried_after_slow_down_and_ends_at_its_deadline() {
    let s3 = SeaweedFs::start().unwrap();
    let proxy = Proxy::start(&s3, Fault::SlowDown);
    let mut expected = [Ok(()); 7];
    expected[0] = Err(RemoteErrorKind::Missing);
    assert_eq!(failures(open(&proxy.url(), TIMEOUT).store()), expected);
    assert!(proxy.fault_count() >= 7);

    let wrong_key = [("AWS_ACCESS_KEY_ID", "unknown"), ("AWS_SECRET_ACCESS_KEY", "x")].into_iter().collect();
    let denied = open_url(&s3.url(""), &wrong_key, TIMEOUT).unwrap();
    assert_eq!(failures(denied.store()), [Err(RemoteErrorKind::Denied); 7]);

    s3.signal(Signal::STOP).unwrap();
    let storage = open(&s3.url(""), Duration::from_millis(100));
    let start = Instant::now();
    assert_eq!(failures(storage.store()), [Err(RemoteErrorKind::Unavailable); 7]);
    assert!(start.elapsed() < TIMEOUT / 2);
}
