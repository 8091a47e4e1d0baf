//! Tests of the tokens that distinguish a broker from its copies.

use std::cell::Cell;
use std::path::Path;

use super::super::backup::Owner;
use super::super::writers::{Renewal, Writer};
use super::*;
use crate::io::simulated::SimulatedDisk;
use crate::origin::DirectoryOrigin;

const DIR: &str = "/data";

/// One process of a broker.
struct Process {
    storage: RemoteStorage,
    disk: SimulatedDisk,
    origin: DirectoryOrigin,
    broker: i32,
    incarnation: u128,
    renewals: Cell<u128>,
}

impl Process {
    fn start(store: &SimulatedStore, disk: &SimulatedDisk, broker: i32, incarnation: u128) -> Self {
        disk.create_dir_all(Path::new(DIR)).unwrap();
        let storage = RemoteStorage::new(Arc::new(store.clone()), PREFIX, 1 << 20);
        storage.claim(&Owner::default()).unwrap();
        let origin = DirectoryOrigin::detect(disk, Path::new(DIR));
        Self { storage, disk: disk.clone(), origin, broker, incarnation, renewals: Cell::new(0) }
    }

    /// Renews the token, with metadata in which the incarnations `peers` are registered too. The first
    /// digit of each is its broker id.
    fn try_renew(&self, peers: &[u128]) -> Result<Renewal, RemoteError> {
        let registration = |it: &u128| (BrokerId(*it as i32 / 10), Uuid::from_u128(*it));
        let writer = Writer {
            broker: BrokerId(self.broker),
            incarnation: Uuid::from_u128(self.incarnation),
            registered: peers.iter().chain([&self.incarnation]).map(registration).collect(),
            probe: None,
            token: Uuid::from_u128(self.incarnation << 64 | self.renewals.replace(self.renewals.get() + 1)),
            disk: self.disk.shared(),
            dir: DIR.into(),
            origin: self.origin,
            metadata_offset: Offset(self.incarnation as i64),
        };
        self.storage.renew(&Owner::default(), &writer)
    }

    fn renew(&self) -> Renewal {
        self.try_renew(&[]).unwrap()
    }

    fn may_write(&self) -> bool {
        self.storage.check_may_write(&Owner::default()).is_ok()
    }
}

fn running_broker() -> (SimulatedStore, Process) {
    let store = SimulatedStore::new(1);
    let original = Process::start(&store, &SimulatedDisk::new(1), 1, 10);
    assert!(!original.may_write());
    assert_eq!(original.renew(), Renewal::Confirmed);
    (store, original)
}

#[test]
fn restarted_broker_is_confirmed_after_any_failed_renewal() {
    for fault in StoreFault::ALL {
        let (store, before) = running_broker();
        store.restrict_faults("1.json");
        store.set_faults(&[fault], 100);
        drop(before.try_renew(&[]));
        store.set_faults(&[], 0);
        let after = Process::start(&store, &before.disk, 1, 11);
        assert!(!after.origin.is_copy());
        assert_eq!(after.renew(), Renewal::Confirmed, "{fault:?}");
        store.apply_late_writes();
        assert!(after.renew() == Renewal::Confirmed && after.may_write(), "{fault:?}");
    }
}

#[test]
fn copy_of_the_files_only_reads_even_if_it_starts_first() {
    let (store, original) = running_broker();
    let copy = Process::start(&store, &original.disk.copy(Some(5)), 1, 11);
    assert!(copy.origin.is_copy());
    assert!(matches!(copy.renew(), Renewal::Unconfirmed(_)) && !copy.may_write());
    assert!(original.renew() == Renewal::Confirmed && original.may_write());
}

#[test]
fn snapshot_of_the_device_only_reads_once_the_original_has_run_on() {
    let (store, original) = running_broker();
    let snapshot = original.disk.copy(None);
    original.renew();
    let copy = Process::start(&store, &snapshot, 1, 11);
    assert!(matches!(copy.renew(), Renewal::Unconfirmed(_)) && !copy.may_write());
}

#[test]
fn original_notices_a_snapshot_that_has_the_newest_token() {
    let (store, original) = running_broker();
    let copy = Process::start(&store, &original.disk.copy(None), 1, 11);
    assert_eq!(copy.renew(), Renewal::Confirmed);
    assert!(!original.may_write());
    assert_eq!(original.renew(), Renewal::Overtaken);
    original.storage.contest(&Owner::default()).unwrap();
    assert!(!copy.may_write());
}

#[test]
fn broker_with_an_empty_disk_writes_once_a_peer_names_its_incarnation() {
    let (store, peer) = running_broker();
    let new = Process::start(&store, &SimulatedDisk::new(2), 2, 20);
    peer.try_renew(&[21]).unwrap();
    assert!(matches!(new.try_renew(&[10]), Ok(Renewal::Unconfirmed(_))));
    peer.try_renew(&[20]).unwrap();
    assert!(new.try_renew(&[10]).unwrap() == Renewal::Confirmed && new.may_write());
}

#[test]
fn broker_succeeds_removed_writers_only_if_they_knew_it() {
    let (store, removed) = running_broker();
    removed.try_renew(&[20]).unwrap();
    let stranger = Process::start(&store, &SimulatedDisk::new(3), 3, 30);
    assert!(matches!(stranger.renew(), Renewal::Unconfirmed(_)));
    let restarted = Process::start(&store, &SimulatedDisk::new(2), 2, 21);
    assert!(matches!(restarted.try_renew(&[10]), Ok(Renewal::Unconfirmed(_))));
    assert_eq!(restarted.renew(), Renewal::Confirmed);
    let copy = Process::start(&store, &SimulatedDisk::new(4), 2, 22);
    assert!(matches!(copy.renew(), Renewal::Unconfirmed(_)));
}

#[test]
fn signs_of_a_backup_survive_a_restart_until_the_broker_is_confirmed() {
    let (store, original) = running_broker();
    assert_eq!(original.origin.confirmed_at(), None);
    let disk = original.disk.copy(Some(7));
    assert!(matches!(Process::start(&store, &disk, 1, 11).renew(), Renewal::Unconfirmed(_)));

    let restarted = Process::start(&SimulatedStore::new(2), &disk, 1, 12);
    assert!(restarted.origin.is_unconfirmed_copy());
    assert_eq!(restarted.origin.confirmed_at(), Some(Offset(10)));

    assert_eq!(restarted.renew(), Renewal::Confirmed);
    let mut origin = DirectoryOrigin::detect(&disk, Path::new(DIR));
    assert!(!origin.is_copy());
    assert_eq!(origin.confirmed_at(), Some(Offset(12)));

    origin.has_restored_files = true;
    assert!(!origin.is_unconfirmed_copy());
}
