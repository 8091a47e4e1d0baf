// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `NoOpRecord` and what it holds.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::message::{self, Message, StoredRecord};
use crate::wire::{DecodeError, Reader, Writer};

/// Metadata record of type 20: version 0, flexible.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct NoOpRecord {
    /// `OttlaAuditEvents`, tag 10000.
    pub ottla_audit_events: Bytes,
}

impl Message for NoOpRecord {
    const NAME: &'static str = "NoOpRecord";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let mut this = Self { ottla_audit_events: Bytes::new() };
        for _ in 0..reader.tagged_field_count()? {
            let field = reader.tagged_field()?;
            match field.tag {
                10000 => this.ottla_audit_events = reader.bytes()?,
                _ => reader.skip_tagged_field(&field),
            }
            reader.end_tagged_field(&field)?;
        }
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        let has_ottla_audit_events = !self.ottla_audit_events.is_empty();
        writer.unsigned_varint(u32::from(has_ottla_audit_events));
        if has_ottla_audit_events {
            let start = writer.begin_tagged_field(10000);
            writer.bytes(&self.ottla_audit_events);
            writer.end_tagged_field(start);
        }
    }
}

impl StoredRecord for NoOpRecord {
    const RECORD_TYPE: i16 = 20;
}
