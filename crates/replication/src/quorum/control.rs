//! The quorum's control records: leader changes, the voter set and `kraft.version`.
//!
//! Source: KIP-595, KIP-853; Kafka `ControlRecordUtils`, `LeaderState.appendStartOfEpochControlRecords`.

use ottla_protocol::messages::Message;
use ottla_protocol::messages::kraft_version_record::KRaftVersionRecord;
use ottla_protocol::messages::leader_change_message::{LeaderChangeMessage, Voter};
use ottla_protocol::messages::voters_record::VotersRecord;
use ottla_protocol::record::control::{ControlRecordType, quorum_batch};
use ottla_protocol::record::{BatchView, records};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::wire::{DecodeError, Reader};

use super::voters::{KRaftVersion, VoterSet};

/// A control record of the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub enum ControlRecord {
    /// The start of a leader's epoch.
    LeaderChange(LeaderChangeMessage),
    /// The level of the feature `kraft.version`.
    KRaftVersion(KRaftVersionRecord),
    /// The voter set.
    Voters(VotersRecord),
    /// A type that the quorum does not use or does not know. Readers skip it.
    Other,
}

impl ControlRecord {
    /// Creates the first record of a leader's epoch. It is written in version 0, as Kafka 4.3 does.
    #[must_use]
    pub fn leader_change(
        leader: BrokerId,
        voters: impl Iterator<Item = BrokerId>,
        granting_voters: impl Iterator<Item = BrokerId>,
    ) -> Self {
        let voter = |id: BrokerId| Voter { voter_id: id.0, ..Default::default() };
        Self::LeaderChange(LeaderChangeMessage {
            version: 0,
            leader_id: leader.0,
            voters: voters.map(voter).collect(),
            granting_voters: granting_voters.map(voter).collect(),
        })
    }

    /// Creates the `KRaftVersion` and `Voters` records for a voter set.
    #[must_use]
    pub fn membership(version: KRaftVersion, voters: &VoterSet) -> [Self; 2] {
        [Self::KRaftVersion(version.to_record()), Self::Voters(voters.to_record())]
    }

    /// Decodes a record of a control batch. A newer version is decoded as the newest known version.
    ///
    /// Errors: a description of the malformed key or value.
    pub fn from_bytes(key: Option<&[u8]>, value: &[u8]) -> Result<Self, String> {
        let kind = ControlRecordType::from_key(key).map_err(|error| error.to_string())?;
        let decoded = match kind {
            Some(ControlRecordType::LeaderChange) => decode(value).map(Self::LeaderChange),
            Some(ControlRecordType::KraftVersion) => decode(value).map(Self::KRaftVersion),
            Some(ControlRecordType::KraftVoters) => decode(value).map(Self::Voters),
            _ => Ok(Self::Other),
        };
        decoded.map_err(|error| error.to_string())
    }

    fn to_bytes(&self) -> (ControlRecordType, Vec<u8>) {
        match self {
            Self::LeaderChange(message) => (ControlRecordType::LeaderChange, message.to_vec(0)),
            Self::KRaftVersion(message) => (ControlRecordType::KraftVersion, message.to_vec(0)),
            Self::Voters(message) => (ControlRecordType::KraftVoters, message.to_vec(0)),
            Self::Other => unreachable!("only known control records are written"),
        }
    }
}

/// Encodes `records` as one control batch.
#[must_use]
pub fn control_batch(
    base_offset: Offset,
    epoch: LeaderEpoch,
    records: &[ControlRecord],
    now: Timestamp,
) -> Vec<u8> {
    let encoded: Vec<_> = records.iter().map(ControlRecord::to_bytes).collect();
    let borrowed: Vec<_> = encoded.iter().map(|(kind, value)| (*kind, value.as_slice())).collect();
    quorum_batch(base_offset, epoch, now, &borrowed)
}

/// Decodes the records of a control batch, with their offsets. Returns no records for a data batch, and a
/// description of the defect for a malformed one.
pub(super) fn records_of(batch: &BatchView<'_>) -> Result<Vec<(Offset, ControlRecord)>, String> {
    let header = batch.header();
    if !header.attributes.is_control() {
        return Ok(Vec::new());
    }

    let bytes = batch.uncompressed_records(CONTROL_BATCH_SIZE_MAX).map_err(|error| error.to_string())?;
    let mut found = Vec::new();
    for record in records(&bytes, header.record_count) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = header.base_offset.plus(i64::from(record.offset_delta));
        found.push((offset, ControlRecord::from_bytes(record.key, record.value.unwrap_or_default())?));
    }
    Ok(found)
}

/// Maximum uncompressed size of a control batch, in bytes.
const CONTROL_BATCH_SIZE_MAX: usize = 8 << 20;

/// Decodes a control record's value, whose first two bytes are its version.
fn decode<M: Message>(value: &[u8]) -> Result<M, DecodeError> {
    let stored = value.first_chunk().map_or(0, |bytes| i16::from_be_bytes(*bytes));
    M::decode(&mut Reader::new(value).trusted(), stored.clamp(*M::VERSIONS.start(), *M::VERSIONS.end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_records_round_trip() {
        let ids = || [1, 2, 3].map(BrokerId).into_iter();
        let mut records = vec![ControlRecord::leader_change(BrokerId(1), ids(), ids().take(2))];
        records.extend(ControlRecord::membership(KRaftVersion::Reconfigurable, &VoterSet::default()));
        let bytes = control_batch(Offset(7), LeaderEpoch(3), &records, Timestamp(1));
        let found = records_of(&BatchView::first_of(&bytes).unwrap()).unwrap();
        let expected: Vec<_> = (7..).map(Offset).zip(records).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn leader_change_bytes_match_kafka() {
        // From the first batch of a log that Apache Kafka 4.3.1 wrote, without the membership records.
        let one = || [BrokerId(1)].into_iter();
        let (kind, value) = ControlRecord::leader_change(BrokerId(1), one(), one()).to_bytes();
        assert_eq!((kind.key(), value.len()), ([0, 0, 0, 2], 19));
        assert_eq!(value, [0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 1, 0, 2, 0, 0, 0, 1, 0, 0]);
    }
}
