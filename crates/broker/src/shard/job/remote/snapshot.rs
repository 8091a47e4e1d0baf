//! A shard's snapshot of `__remote_log_metadata`, so that a start does not replay the whole topic (KIP-1266).
//!
//! The file is one record batch, for its CRC. Its first record is the header; the others are events.

use std::error::Error;
use std::path::Path;

use ottla_protocol::record::{BatchBuilder, BatchOptions, BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset, TopicId};
use ottla_protocol::wire::{Reader, Writer};
use ottla_storage::io::{Disk, read_file, replace_file};
use ottla_storage::remote::record::SegmentEvent;

const VERSION: i16 = 1;
/// Maximum size of the file in bytes.
const SIZE_MAX: usize = 1 << 30;

/// The state of a shard's remote segments at some positions of the metadata topic.
#[derive(Debug)]
pub(crate) struct MetadataSnapshot {
    pub topic_id: TopicId,
    /// The number of shards, which decides the partitions of each.
    pub shard_count: u16,
    /// `true` if records were deleted before the shard read them.
    pub is_incomplete: bool,
    /// The next offset of each partition of the topic, and the leader epoch of the record before it.
    pub positions: Vec<(Offset, LeaderEpoch)>,
    /// Events that rebuild the state.
    pub events: Vec<SegmentEvent>,
}

impl MetadataSnapshot {
    /// Returns the snapshot at `path`, or `None` if there is no valid one.
    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Option<Self> {
        let bytes = read_file(disk, path, SIZE_MAX as u64).map_err(Box::from).transpose()?;
        let snapshot = bytes.and_then(|bytes| Self::decode(&bytes));
        let path = path.display();
        snapshot
            .inspect_err(|error| tracing::warn!(%path, %error, "invalid snapshot; reading the topic"))
            .ok()
    }

    /// Replaces the file at `path`. A failure only makes the next start slower.
    pub(super) fn write(&self, disk: &dyn Disk, path: &Path) {
        if let Err(error) = self.encode().and_then(|bytes| Ok(replace_file(disk, path, &bytes)?)) {
            tracing::warn!(%error, "failed to write the snapshot of the remote log metadata");
        }
    }

    fn encode(&self) -> Result<Vec<u8>, Box<dyn Error>> {
        let mut header = Writer::new();
        header.i16(VERSION);
        header.uuid(self.topic_id.0);
        header.u16(self.shard_count);
        header.bool(self.is_incomplete);
        for (offset, epoch) in &self.positions {
            header.i64(offset.0);
            header.i32(epoch.0);
        }

        let events = self.events.iter().map(|event| event.encode(BrokerId(-1), Timestamp(0)));
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for value in [header.into_vec()].into_iter().chain(events) {
            batch.append(Timestamp(0), None, Some(&value), &[])?;
        }
        Ok(batch.build())
    }

    fn decode(bytes: &[u8]) -> Result<Self, Box<dyn Error>> {
        let batch = BatchView::first_of(bytes)?;
        batch.verify_crc()?;
        let plain = batch.uncompressed_records(SIZE_MAX)?;
        let mut values =
            records(&plain, batch.header().record_count).map(|record| record.map(|record| record.value));

        let mut header = Reader::new(values.next().transpose()?.flatten().unwrap_or_default());
        if header.i16()? != VERSION {
            return Err("unknown version".into());
        }
        let topic_id = TopicId(header.uuid()?);
        let shard_count = header.u16()?;
        let is_incomplete = header.bool()?;

        // The positions fill the rest of the header.
        let mut positions = Vec::new();
        while let Ok(offset) = header.i64()
            && let Ok(epoch) = header.i32()
        {
            positions.push((Offset(offset), LeaderEpoch(epoch)));
        }

        let mut events = Vec::new();
        for value in values {
            events.extend(SegmentEvent::decode(value?.unwrap_or_default())?);
        }
        Ok(Self { topic_id, shard_count, is_incomplete, positions, events })
    }
}
