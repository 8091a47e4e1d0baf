// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `AssignReplicasToDirsRequest` and what it holds.

use std::ops::RangeInclusive;

use crate::api::ApiKey;
use crate::message::{self, Message, Request};
use crate::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use crate::types::Uuid;
use crate::wire::{DecodeError, Reader, Writer};

/// Request of API 73: version 0, flexible.
#[derive(Clone, Debug, PartialEq)]
pub struct AssignReplicasToDirsRequest {
    /// `BrokerId`.
    pub broker_id: i32,
    /// `BrokerEpoch`, default -1.
    pub broker_epoch: i64,
    /// `Directories`.
    pub directories: Vec<DirectoryData>,
}

impl Default for AssignReplicasToDirsRequest {
    fn default() -> Self {
        Self { broker_id: 0, broker_epoch: -1, directories: Vec::new() }
    }
}

impl Message for AssignReplicasToDirsRequest {
    const NAME: &'static str = "AssignReplicasToDirsRequest";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let this = Self {
            broker_id: reader.i32()?,
            broker_epoch: reader.i64()?,
            directories: reader.array(version, DirectoryData::decode)?,
        };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        writer.i32(self.broker_id);
        writer.i64(self.broker_epoch);
        writer.array(version, &self.directories, DirectoryData::encode);
        writer.no_tagged_fields();
    }
}

impl Request for AssignReplicasToDirsRequest {
    const API_KEY: ApiKey = ApiKey::AssignReplicasToDirs;
    const IS_NEWEST_UNSTABLE: bool = false;
    type Response = AssignReplicasToDirsResponse;
}

/// `DirectoryData` in `AssignReplicasToDirsRequest`.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct DirectoryData {
    /// `Id`.
    pub id: Uuid,
    /// `Topics`.
    pub topics: Vec<TopicData>,
}

impl DirectoryData {
    pub(crate) fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        let this = Self { id: reader.uuid()?, topics: reader.array(version, TopicData::decode)? };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    pub(crate) fn encode(&self, writer: &mut Writer, version: i16) {
        writer.uuid(self.id);
        writer.array(version, &self.topics, TopicData::encode);
        writer.no_tagged_fields();
    }
}

/// `TopicData` in `AssignReplicasToDirsRequest`.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct TopicData {
    /// `TopicId`.
    pub topic_id: Uuid,
    /// `Partitions`.
    pub partitions: Vec<PartitionData>,
}

impl TopicData {
    pub(crate) fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        let this =
            Self { topic_id: reader.uuid()?, partitions: reader.array(version, PartitionData::decode)? };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    pub(crate) fn encode(&self, writer: &mut Writer, version: i16) {
        writer.uuid(self.topic_id);
        writer.array(version, &self.partitions, PartitionData::encode);
        writer.no_tagged_fields();
    }
}

/// `PartitionData` in `AssignReplicasToDirsRequest`.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionData {
    /// `PartitionIndex`.
    pub partition_index: i32,
    /// `OttlaLeaderEpoch`, tag 10000, default -1.
    pub ottla_leader_epoch: i32,
    /// `OttlaCondition`, tag 10001.
    pub ottla_condition: i8,
    /// `OttlaLastEpoch`, tag 10002, default -1.
    pub ottla_last_epoch: i32,
    /// `OttlaEndOffset`, tag 10003, default -1.
    pub ottla_end_offset: i64,
    /// `OttlaHighWatermark`, tag 10004, default -1.
    pub ottla_high_watermark: i64,
    /// `OttlaHasHoles`, tag 10005.
    pub ottla_has_holes: bool,
}

impl Default for PartitionData {
    fn default() -> Self {
        Self {
            partition_index: 0,
            ottla_leader_epoch: -1,
            ottla_condition: 0,
            ottla_last_epoch: -1,
            ottla_end_offset: -1,
            ottla_high_watermark: -1,
            ottla_has_holes: false,
        }
    }
}

impl PartitionData {
    pub(crate) fn decode(reader: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        let mut this = Self {
            partition_index: reader.i32()?,
            ottla_leader_epoch: -1,
            ottla_condition: 0,
            ottla_last_epoch: -1,
            ottla_end_offset: -1,
            ottla_high_watermark: -1,
            ottla_has_holes: false,
        };
        for _ in 0..reader.tagged_field_count()? {
            let field = reader.tagged_field()?;
            match field.tag {
                10000 => this.ottla_leader_epoch = reader.i32()?,
                10001 => this.ottla_condition = reader.i8()?,
                10002 => this.ottla_last_epoch = reader.i32()?,
                10003 => this.ottla_end_offset = reader.i64()?,
                10004 => this.ottla_high_watermark = reader.i64()?,
                10005 => this.ottla_has_holes = reader.bool()?,
                _ => reader.skip_tagged_field(&field),
            }
            reader.end_tagged_field(&field)?;
        }
        Ok(this)
    }

    pub(crate) fn encode(&self, writer: &mut Writer, _version: i16) {
        writer.i32(self.partition_index);
        let has_ottla_leader_epoch = self.ottla_leader_epoch != -1;
        let has_ottla_condition = self.ottla_condition != 0;
        let has_ottla_last_epoch = self.ottla_last_epoch != -1;
        let has_ottla_end_offset = self.ottla_end_offset != -1;
        let has_ottla_high_watermark = self.ottla_high_watermark != -1;
        let has_ottla_has_holes = self.ottla_has_holes;
        writer.unsigned_varint(
            u32::from(has_ottla_leader_epoch)
                + u32::from(has_ottla_condition)
                + u32::from(has_ottla_last_epoch)
                + u32::from(has_ottla_end_offset)
                + u32::from(has_ottla_high_watermark)
                + u32::from(has_ottla_has_holes),
        );
        if has_ottla_leader_epoch {
            let start = writer.begin_tagged_field(10000);
            writer.i32(self.ottla_leader_epoch);
            writer.end_tagged_field(start);
        }
        if has_ottla_condition {
            let start = writer.begin_tagged_field(10001);
            writer.i8(self.ottla_condition);
            writer.end_tagged_field(start);
        }
        if has_ottla_last_epoch {
            let start = writer.begin_tagged_field(10002);
            writer.i32(self.ottla_last_epoch);
            writer.end_tagged_field(start);
        }
        if has_ottla_end_offset {
            let start = writer.begin_tagged_field(10003);
            writer.i64(self.ottla_end_offset);
            writer.end_tagged_field(start);
        }
        if has_ottla_high_watermark {
            let start = writer.begin_tagged_field(10004);
            writer.i64(self.ottla_high_watermark);
            writer.end_tagged_field(start);
        }
        if has_ottla_has_holes {
            let start = writer.begin_tagged_field(10005);
            writer.bool(self.ottla_has_holes);
            writer.end_tagged_field(start);
        }
    }
}
