// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `BrokerHeartbeatResponse` and what it holds.

use std::ops::RangeInclusive;

use crate::api::ApiKey;
use crate::error::ErrorCode;
use crate::message::{self, Message, Response};
use crate::wire::{DecodeError, Reader, Writer};

/// Response of API 63: versions 0 to 2, flexible.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerHeartbeatResponse {
    /// `ThrottleTimeMs`.
    pub throttle_time_ms: i32,
    /// `ErrorCode`.
    pub error_code: i16,
    /// `IsCaughtUp`.
    pub is_caught_up: bool,
    /// `IsFenced`, default true.
    pub is_fenced: bool,
    /// `ShouldShutDown`.
    pub should_shut_down: bool,
    /// `OttlaDuplicateAddress`, tag 10000.
    pub ottla_duplicate_address: String,
    /// `OttlaLeaseMs`, tag 10001, default -1.
    pub ottla_lease_ms: i32,
    /// `OttlaClockComparison`, tag 10002.
    pub ottla_clock_comparison: i8,
    /// `OttlaClockLeadMs`, tag 10003.
    pub ottla_clock_lead_ms: i64,
}

impl Default for BrokerHeartbeatResponse {
    fn default() -> Self {
        Self {
            throttle_time_ms: 0,
            error_code: 0,
            is_caught_up: false,
            is_fenced: true,
            should_shut_down: false,
            ottla_duplicate_address: String::new(),
            ottla_lease_ms: -1,
            ottla_clock_comparison: 0,
            ottla_clock_lead_ms: 0,
        }
    }
}

impl Message for BrokerHeartbeatResponse {
    const NAME: &'static str = "BrokerHeartbeatResponse";
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let mut this = Self {
            throttle_time_ms: reader.i32()?,
            error_code: reader.i16()?,
            is_caught_up: reader.bool()?,
            is_fenced: reader.bool()?,
            should_shut_down: reader.bool()?,
            ottla_duplicate_address: String::new(),
            ottla_lease_ms: -1,
            ottla_clock_comparison: 0,
            ottla_clock_lead_ms: 0,
        };
        for _ in 0..reader.tagged_field_count()? {
            let field = reader.tagged_field()?;
            match field.tag {
                10000 => this.ottla_duplicate_address = reader.string()?,
                10001 => this.ottla_lease_ms = reader.i32()?,
                10002 => this.ottla_clock_comparison = reader.i8()?,
                10003 => this.ottla_clock_lead_ms = reader.i64()?,
                _ => reader.skip_tagged_field(&field),
            }
            reader.end_tagged_field(&field)?;
        }
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        writer.i32(self.throttle_time_ms);
        writer.i16(self.error_code);
        writer.bool(self.is_caught_up);
        writer.bool(self.is_fenced);
        writer.bool(self.should_shut_down);
        let has_ottla_duplicate_address = !self.ottla_duplicate_address.is_empty();
        let has_ottla_lease_ms = self.ottla_lease_ms != -1;
        let has_ottla_clock_comparison = self.ottla_clock_comparison != 0;
        let has_ottla_clock_lead_ms = self.ottla_clock_lead_ms != 0;
        writer.unsigned_varint(
            u32::from(has_ottla_duplicate_address)
                + u32::from(has_ottla_lease_ms)
                + u32::from(has_ottla_clock_comparison)
                + u32::from(has_ottla_clock_lead_ms),
        );
        if has_ottla_duplicate_address {
            let start = writer.begin_tagged_field(10000);
            writer.string(&self.ottla_duplicate_address);
            writer.end_tagged_field(start);
        }
        if has_ottla_lease_ms {
            let start = writer.begin_tagged_field(10001);
            writer.i32(self.ottla_lease_ms);
            writer.end_tagged_field(start);
        }
        if has_ottla_clock_comparison {
            let start = writer.begin_tagged_field(10002);
            writer.i8(self.ottla_clock_comparison);
            writer.end_tagged_field(start);
        }
        if has_ottla_clock_lead_ms {
            let start = writer.begin_tagged_field(10003);
            writer.i64(self.ottla_clock_lead_ms);
            writer.end_tagged_field(start);
        }
    }
}

impl Response for BrokerHeartbeatResponse {
    const API_KEY: ApiKey = ApiKey::BrokerHeartbeat;

    fn set_throttle_time_ms(&mut self, throttle_time_ms: i32) {
        self.throttle_time_ms = throttle_time_ms;
    }
}

impl BrokerHeartbeatResponse {
    /// Creates a response with the top-level error code `error`, and defaults in all other fields.
    #[must_use]
    pub fn from_error(error: ErrorCode) -> Self {
        Self { error_code: error.into(), ..Self::default() }
    }
}
