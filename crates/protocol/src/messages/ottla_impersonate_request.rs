// Generated from crates/protocol/schema by `cargo xtask codegen`: do not edit.

//! `OttlaImpersonateRequest` and what it holds.

use std::ops::RangeInclusive;

use crate::api::ApiKey;
use crate::message::{self, Message, Request};
use crate::messages::ottla_impersonate_response::OttlaImpersonateResponse;
use crate::wire::{DecodeError, Reader, Writer};

/// Request of API 20001: version 0, flexible.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct OttlaImpersonateRequest {
    /// `User`.
    pub user: String,
    /// `Address`.
    pub address: String,
}

impl Message for OttlaImpersonateRequest {
    const NAME: &'static str = "OttlaImpersonateRequest";
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const FLEXIBLE_FROM: Option<i16> = Some(0);

    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, DecodeError> {
        message::begin_decode::<Self>(reader, version)?;
        let this = Self { user: reader.string()?, address: reader.string()? };
        reader.skip_tagged_fields()?;
        Ok(this)
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        message::begin_encode::<Self>(writer, version);
        writer.string(&self.user);
        writer.string(&self.address);
        writer.no_tagged_fields();
    }
}

impl Request for OttlaImpersonateRequest {
    const API_KEY: ApiKey = ApiKey::OttlaImpersonate;
    const IS_NEWEST_UNSTABLE: bool = false;
    type Response = OttlaImpersonateResponse;
}
