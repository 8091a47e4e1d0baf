//! Opens arbitrarily corrupted directories. The log must open or return an error, and never panic or hang.

use std::ops::ControlFlow;
use std::path::Path;

use ottla_protocol::record::control::TransactionResult;
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Offset;
use proptest::prelude::*;

use crate::dump::{DumpOptions, dump};
use crate::io::simulated::SimulatedDisk;
use crate::io::{Disk, OpenMode};
use crate::log::ReadRequest;
use crate::recovery::OnCorruption;
use crate::testing::*;

/// A corruption of one file. Positions are fractions of the file size, in units of 1/65536.
#[derive(Clone, Debug)]
enum Mutation {
    Flip {
        position: u16,
        bit: u8,
    },
    Truncate(u16),
    Overwrite {
        position: u16,
        bytes: Vec<u8>,
    },
    Zero {
        position: u16,
        size: u16,
    },
    Append(Vec<u8>),
    Remove,
    /// Copies the file to another name.
    Copy {
        offset: u8,
        suffix: u8,
    },
}

const SUFFIXES: [&str; 8] =
    [".log", ".index", ".timeindex", ".txnindex", ".snapshot", ".log.swap", ".index.cleaned", ".log.deleted"];

fn any_mutation() -> impl Strategy<Value = Mutation> {
    let bytes = || prop::collection::vec(any::<u8>(), 1..80);
    prop_oneof![
        (any::<u16>(), 0..8_u8).prop_map(|(position, bit)| Mutation::Flip { position, bit }),
        any::<u16>().prop_map(Mutation::Truncate),
        (any::<u16>(), bytes()).prop_map(|(position, bytes)| Mutation::Overwrite { position, bytes }),
        (any::<u16>(), 1..600_u16).prop_map(|(position, size)| Mutation::Zero { position, size }),
        bytes().prop_map(Mutation::Append),
        Just(Mutation::Remove),
        (any::<u8>(), 0..8_u8).prop_map(|(offset, suffix)| Mutation::Copy { offset, suffix }),
    ]
}

fn mutate(disk: &SimulatedDisk, path: &Path, mutation: &Mutation) {
    let Some(content) = disk.contents(path) else { return };
    let at = |position: u16| content.len() * usize::from(position) / 65536;
    match mutation {
        Mutation::Flip { position, bit } if !content.is_empty() => {
            disk.flip_bit(path, at(*position) as u64 * 8 + u64::from(*bit))
        }
        Mutation::Flip { .. } => {}
        Mutation::Truncate(position) => disk.corrupt(path, |bytes| bytes.truncate(at(*position))),
        Mutation::Overwrite { position, bytes: new } => disk.corrupt(path, |bytes| {
            let rest = &mut bytes[at(*position)..];
            let size = rest.len().min(new.len());
            rest[..size].copy_from_slice(&new[..size]);
        }),
        Mutation::Zero { position, size } => disk.corrupt(path, |bytes| {
            let rest = &mut bytes[at(*position)..];
            let size = rest.len().min(usize::from(*size));
            rest[..size].fill(0);
        }),
        Mutation::Append(new) => disk.corrupt(path, |bytes| bytes.extend_from_slice(new)),
        Mutation::Remove => drop(disk.remove_file(path).unwrap()),
        Mutation::Copy { offset, suffix } => {
            let name = format!("{offset:020}{}", SUFFIXES[usize::from(*suffix)]);
            let file = disk.open(&path.with_file_name(name), OpenMode::Truncate).unwrap();
            file.write_at(&[std::io::IoSlice::new(&content)], 0).unwrap();
        }
    }
}

fn example(is_clean: bool) -> Fixture {
    let mut log = Fixture::new(small_segments(500));
    for round in 0..4 {
        log.epoch = round;
        log.append(&batch(i64::from(round) * 100, &["plain", "values"]));
        log.append(&compressed(
            ottla_protocol::record::Compression::ALL[round as usize + 1],
            50,
            &["small"; 9],
        ));
        log.append(&transactional(2, 0, round, 1));
        log.append(&idempotent(1, 0, round * 2, 2));
        log.mark(&marker(2, 0, TransactionResult::Abort));
        if round == 1 {
            log.flush();
        }
    }
    log.open.recovery_point = log.log().recovery_point();
    let closed = log.log.take().unwrap();
    if is_clean {
        closed.close().unwrap().run().unwrap();
    }
    log.open.had_clean_shutdown = is_clean;
    log
}

/// Exercises every operation of an open log. Errors are acceptable, panics are not.
fn use_everything(log: &mut Fixture) {
    let start = log.log().log_start_offset().0;
    let end = log.log().log_end_offset().0;
    for offset in (start..=end).take(100) {
        let request = ReadRequest {
            offset: Offset(offset),
            upper_bound: Offset(end),
            max_bytes: 300,
            min_one_batch: true,
        };
        if let Ok(Some(region)) = log.log().read(&request) {
            let mut bytes = vec![0; region.size as usize];
            region.file.read_at(&mut bytes, region.position).unwrap();
        }
    }
    let _ = log.log().aborted_transactions(Offset(start), Offset(end));
    for timestamp in [0, 60, 150, 1 << 40] {
        let _ = log.log().offset_for_timestamp(Timestamp(timestamp)).and_then(|lookup| lookup.run());
    }
    let _ = log.log().offset_of_max_timestamp().and_then(|lookup| lookup.run());
    let _ = log.append_from(crate::append::AppendOrigin::Client, &batch(0, &["next"]));
    let _ = log.append_from(crate::append::AppendOrigin::Client, &transactional(2, 0, 4, 1));
    let middle = start + (log.log().log_end_offset().0 - start) / 2;
    let _ = log.log().truncate_to(Offset(middle), at(0).wall);
    let _ = log.log().delete_old_segments(Offset(middle), at(1 << 50).wall);
    if let Ok(Some(ticket)) = log.log().flush_ticket() {
        let _ = ticket.run().map(|flushed| log.log().mark_flushed(&flushed));
    }
    let _ = log.log.take().unwrap().close().and_then(|ticket| ticket.run());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn corruption_never_causes_panic(
        is_clean in any::<bool>(),
        truncates in any::<bool>(),
        mutations in prop::collection::vec((any::<prop::sample::Index>(), any_mutation()), 1..6),
    ) {
        let mut log = example(is_clean);
        log.open.on_corruption = if truncates { OnCorruption::Truncate } else { OnCorruption::Fail };
        for (file, kind) in &mutations {
            let names = log.names();
            mutate(&log.disk, &log.path(&names[file.index(names.len())]), kind);
        }
        for name in log.names() {
            let options = DumpOptions { records: true, ..DumpOptions::default() };
            let _ = dump(&log.disk, &log.path(&name), &options, &mut |_| ControlFlow::Continue(()));
        }
        if log.reopen().is_ok() {
            use_everything(&mut log);
            // The resulting directory can be opened again.
            log.open.had_clean_shutdown = false;
            log.open.on_corruption = OnCorruption::Truncate;
            log.reopen().unwrap();
            prop_assert!(log.log().log_start_offset() <= log.log().log_end_offset());
        }
    }
}
