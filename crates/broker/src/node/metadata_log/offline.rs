//! Offline reading of the metadata log, without a quorum, for tools that inspect a directory.

use std::path::Path;
use std::sync::Arc;

use ottla_metadata::delta::MetadataDelta;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_protocol::record::batches;
use ottla_protocol::time::Now;
use ottla_protocol::types::{LeaderEpoch, Offset, TopicId};
use ottla_replication::quorum::{ControlRecord, OffsetAndEpoch, VoterSet};
use ottla_storage::config::LogConfig;
use ottla_storage::io::{Disk, read_exact_at};
use ottla_storage::log::{Log, OpenContext, ReadError, ReadRequest};
use ottla_storage::recovery::{OnCorruption, RecoveryReport};

use super::batch::{BatchContent, MetadataReadError, content};
use super::committed;
use super::inspection::Inspection;
use super::open::{OpenMetadataLogError, read_quorum_state, snapshot_image};

/// Size of one read of the log, in bytes.
const READ_SIZE: u32 = 1 << 20;

/// The content of a metadata log, including records that may not be committed.
#[derive(Debug)]
pub struct StoredMetadata {
    /// The image of all records.
    pub image: MetadataImage,
    /// The log end offset, and the epoch of the last record.
    pub end: OffsetAndEpoch,
    /// The latest voters of a dynamic quorum; `None` for a static one.
    pub voters: Option<VoterSet>,
    /// The repairs that opening the log made.
    pub report: RecoveryReport,
    /// The description of a corrupt file, if there is one.
    pub corruption: Option<String>,
    /// `true` if the log has had later records, which cannot be replayed. `image` is outdated then.
    pub has_lost_records: bool,
}

/// Reads the metadata log in `dir`. Opening recovers the log, so pass an overlay disk to leave it unchanged.
///
/// Errors: the disk failed, or an intact record cannot be decoded or replayed.
pub fn read_stored(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    now: Now,
) -> Result<StoredMetadata, OpenMetadataLogError> {
    // The log can be read without `quorum-state`, so an error in that file is ignored.
    let election = read_quorum_state(&**disk, dir).ok().and_then(|(election, _)| election);
    let quorum_epoch = election.map_or(LeaderEpoch(0), |election| election.epoch);
    let committed = committed::read_end(&**disk, dir.parent().unwrap_or(dir))?;

    // As at a start, the files are first reduced to the part that can be replayed.
    let inspection = Inspection::run(disk, dir, committed, quorum_epoch)?;
    let corruption = inspection.corruption();
    let has_lost_records = inspection.lost_end().is_some();
    inspection.reduce()?;

    // Begin with the state of the newest snapshot.
    let Inspection { snapshots, snapshot, .. } = inspection;
    let newest = snapshots.newest();
    let (image, mut voters) = match newest.zip(snapshot) {
        Some((name, snapshot)) => (snapshot_image(&snapshot, name, &snapshots.path(name))?, snapshot.voters),
        None => (MetadataImage::default(), None),
    };
    let mut epoch = LeaderEpoch(newest.map_or(0, |name| name.epoch));
    let covered = newest.map_or(Offset::ZERO, |name| name.offset);

    let context = OpenContext {
        topic_id: Some(TopicId::METADATA),
        recovery_point: covered,
        former_end: None,
        log_start_offset: Offset::ZERO,
        was_compacted: false,
        had_clean_shutdown: false,
        may_have_lost_writes: true,
        leader_epoch_max: None,
        on_corruption: OnCorruption::Fail,
        journaled: None,
        now,
        seed: 0,
    };
    let (mut log, report) = Log::open(Arc::clone(disk), dir, Arc::new(LogConfig::default()), &context)?;

    // Replay the batches after the snapshot. A partial batch at the end of one read is read again by the
    // next.
    let mut delta = MetadataDelta::new(&image);
    let mut offset = covered.max(log.log_start_offset());
    let end = log.log_end_offset();
    while offset < end {
        let before = offset;
        let corrupt =
            |reason: String| MetadataReadError::Corrupt { path: dir.to_path_buf(), offset: before, reason };

        let request = ReadRequest { offset, upper_bound: end, max_bytes: READ_SIZE, min_one_batch: true };
        let region = match log.read(&request) {
            Ok(Some(region)) => region,
            Ok(None) => break,
            Err(ReadError::Storage(error)) => return Err(error.into()),
            Err(error @ ReadError::OffsetOutOfRange { .. }) => return Err(corrupt(error.to_string()).into()),
        };
        let mut bytes = vec![0; region.size as usize];
        read_exact_at(&*region.file, &mut bytes, region.position)?;

        for batch in batches(&bytes).map_while(Result::ok) {
            let header = *batch.header();
            let records = match content(&batch, region.file.path())? {
                BatchContent::Data(records) => records,
                BatchContent::Control(records) => {
                    for record in records {
                        if let ControlRecord::Voters(record) = record {
                            voters = Some(record);
                        }
                    }
                    Vec::new()
                }
            };

            for (at, record) in &records {
                let provenance = Provenance {
                    last_contained_offset: *at,
                    last_contained_epoch: header.leader_epoch,
                    last_contained_log_timestamp: header.max_timestamp,
                };
                delta.replay(provenance, record).map_err(|error| corrupt(error.to_string()))?;
            }

            offset = header.next_offset();
            epoch = header.leader_epoch;
        }

        if offset == before {
            return Err(corrupt("incomplete batch".into()).into());
        }
    }

    let voters = voters.as_ref().map(VoterSet::from_record);
    Ok(StoredMetadata {
        image: delta.apply(),
        end: OffsetAndEpoch { epoch, offset },
        voters,
        report,
        corruption,
        has_lost_records,
    })
}
