//! Encoding of metadata records. The protocol crate defines their format; this module selects the version to
//! write.

use bytes::Bytes;
use ottla_protocol::messages::broker_registration_change_record::BrokerRegistrationChangeRecord;
pub use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::wire::Writer;

use crate::features::MetadataVersion;

/// Returns the record version to write at `metadata_version`.
///
/// Source: Kafka `MetadataVersion`.
#[must_use]
pub fn version_at(record: &MetadataRecord, metadata_version: MetadataVersion) -> i16 {
    match record {
        MetadataRecord::RegisterBroker(_) => metadata_version.register_broker_record_version(),
        MetadataRecord::BrokerRegistrationChange(change) => broker_registration_change_version(change),
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => {
            metadata_version.partition_record_version()
        }
        _ => 0,
    }
}

/// Returns the lowest record version that can hold the fields set in `change`. The controller sets only
/// fields that the metadata version allows.
/// Source: Kafka `ReplicationControlManager.handleBrokerFenced`, `handleDirectoriesOffline`.
fn broker_registration_change_version(change: &BrokerRegistrationChangeRecord) -> i16 {
    if change.cordoned_log_dirs.is_some() {
        3
    } else if !change.log_dirs.is_empty() {
        2
    } else {
        i16::from(change.in_controlled_shutdown != 0)
    }
}

/// Encodes `record` as the value of a metadata log record at `metadata_version`. The key of such a record is
/// null.
#[must_use]
pub fn encode(record: &MetadataRecord, metadata_version: MetadataVersion) -> Bytes {
    let mut writer = Writer::new();
    record.encode(&mut writer, version_at(record, metadata_version));
    writer.into_vec().into()
}

/// Returns the metadata version in effect after `record`: the one that the record sets, or else `before`.
///
/// If a sequence of records upgrades the metadata version, each record must be encoded with the version in
/// effect at its position.
#[must_use]
pub fn version_after(record: &MetadataRecord, before: MetadataVersion) -> MetadataVersion {
    match record {
        MetadataRecord::FeatureLevel(feature) if feature.name == crate::features::METADATA_VERSION => {
            MetadataVersion::from_level(feature.feature_level).unwrap_or(before)
        }
        _ => before,
    }
}

/// Encodes a sequence of records. `before` is the metadata version in effect before the first one.
pub fn encode_all(records: &[MetadataRecord], before: MetadataVersion) -> Vec<Bytes> {
    let mut version = before;
    records
        .iter()
        .map(|record| {
            version = version_after(record, version);
            encode(record, version)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
    use ottla_protocol::messages::partition_record::PartitionRecord;
    use ottla_protocol::messages::register_broker_record::RegisterBrokerRecord;

    use super::*;

    #[test]
    fn record_version_depends_on_metadata_version() {
        let version = |record: MetadataRecord, level| {
            let bytes = encode(&record, MetadataVersion::from_level(level).unwrap());
            MetadataRecord::decode(&bytes).unwrap().1
        };
        let partition = || MetadataRecord::Partition(PartitionRecord::default());
        assert_eq!((version(partition(), 7), version(partition(), 17), version(partition(), 30)), (0, 1, 2));
        let broker = || MetadataRecord::RegisterBroker(RegisterBrokerRecord::default());
        assert_eq!((version(broker(), 7), version(broker(), 29), version(broker(), 30)), (1, 3, 4));
    }

    #[test]
    fn records_after_upgrade_use_new_metadata_version() {
        let records = [
            MetadataRecord::Partition(PartitionRecord::default()),
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: "metadata.version".into(),
                feature_level: 30,
            }),
            MetadataRecord::Partition(PartitionRecord::default()),
        ];
        let versions: Vec<_> = encode_all(&records, MetadataVersion::MINIMUM)
            .iter()
            .map(|value| MetadataRecord::decode(value).unwrap().1)
            .collect();
        assert_eq!(versions, [0, 0, 2]);
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        let record = MetadataRecord::Partition(PartitionRecord::default());
        let mut bytes = encode(&record, MetadataVersion::LATEST_PRODUCTION).to_vec();
        assert_eq!(MetadataRecord::decode(&bytes).unwrap(), (record, 2));
        bytes.push(0);
        assert!(MetadataRecord::decode(&bytes).is_err());
    }
}
