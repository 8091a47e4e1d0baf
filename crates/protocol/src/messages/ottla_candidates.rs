// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `OttlaCandidates` and what it holds.

use std::ops::RangeInclusive;

use crate::message::{self, Message};
use crate::wire::{DecodeError, Reader, Writer};

/// Data: version 0, flexible.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct OttlaCandidates {
    /// `WasSynced`.
    pub was_synced: bool,
    /// `Members`.
    pub members: Vec<OttlaCandidate>,
    /// `Others`, tag 0.
    pub others: Vec<OttlaCandidate>,
}

impl Message for OttlaCandidates {
    const NAME: &'static str = "OttlaCandidates";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let mut this = Self {
            was_synced: reader.bool()?,
            members: reader.array(version, OttlaCandidate::decode)?,
            others: Vec::new(),
        };
        for _ in 0..reader.tagged_field_count()? {
            let field = reader.tagged_field()?;
            match field.tag {
                0 => this.others = reader.array(version, OttlaCandidate::decode)?,
                _ => reader.skip_tagged_field(&field),
            }
            reader.end_tagged_field(&field)?;
        }
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        writer.bool(self.was_synced);
        writer.array(version, &self.members, OttlaCandidate::encode);
        let has_others = !self.others.is_empty();
        writer.unsigned_varint(u32::from(has_others));
        if has_others {
            let start = writer.begin_tagged_field(0);
            writer.array(version, &self.others, OttlaCandidate::encode);
            writer.end_tagged_field(start);
        }
    }
}

/// `OttlaCandidate` in `OttlaCandidates`.
#[derive(Clone, Debug, PartialEq)]
pub struct OttlaCandidate {
    /// `BrokerId`.
    pub broker_id: i32,
    /// `Condition`.
    pub condition: i8,
    /// `LastEpoch`, default -1.
    pub last_epoch: i32,
    /// `EndOffset`, default -1.
    pub end_offset: i64,
    /// `HighWatermark`, default -1.
    pub high_watermark: i64,
    /// `HasHoles`.
    pub has_holes: bool,
}

impl Default for OttlaCandidate {
    fn default() -> Self {
        Self {
            broker_id: 0,
            condition: 0,
            last_epoch: -1,
            end_offset: -1,
            high_watermark: -1,
            has_holes: false,
        }
    }
}

impl OttlaCandidate {
    pub(crate) fn decode(reader: &mut Reader<'_>, _version: i16) -> Result<Self, DecodeError> {
        let this = Self {
            broker_id: reader.i32()?,
            condition: reader.i8()?,
            last_epoch: reader.i32()?,
            end_offset: reader.i64()?,
            high_watermark: reader.i64()?,
            has_holes: reader.bool()?,
        };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    pub(crate) fn encode(&self, writer: &mut Writer, _version: i16) {
        writer.i32(self.broker_id);
        writer.i8(self.condition);
        writer.i32(self.last_epoch);
        writer.i64(self.end_offset);
        writer.i64(self.high_watermark);
        writer.bool(self.has_holes);
        writer.no_tagged_fields();
    }
}
