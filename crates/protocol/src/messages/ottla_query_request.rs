// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `OttlaQueryRequest` and what it holds.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::api::ApiKey;
use crate::message::{self, Message, Request};
use crate::messages::ottla_query_response::OttlaQueryResponse;
use crate::wire::{DecodeError, Reader, Writer};

/// Request of API 20000: version 0, flexible.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct OttlaQueryRequest {
    /// `Query`.
    pub query: Bytes,
}

impl Message for OttlaQueryRequest {
    const NAME: &'static str = "OttlaQueryRequest";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let this = Self { query: reader.bytes()? };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        writer.bytes(&self.query);
        writer.no_tagged_fields();
    }
}

impl Request for OttlaQueryRequest {
    const API_KEY: ApiKey = ApiKey::OttlaQuery;
    const IS_NEWEST_UNSTABLE: bool = false;
    type Response = OttlaQueryResponse;
}
