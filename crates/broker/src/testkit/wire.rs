//! Encoding and decoding of frames. Request frames have no length prefix; response frames have one.

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{self, FRAME_LENGTH_SIZE};
use ottla_protocol::message::{Message, Request, Response};
use ottla_protocol::wire::{Reader, Writer};

use crate::message::{NodeRequest, NodeResponse};
use crate::peer::{PeerChannel, PeerError, PeerRequest, PeerResponse, PeerResponseBody};
use crate::request::response::ResponseSink;

/// The correlation id of every request.
pub const CORRELATION_ID: i32 = 99;

/// Returns the newest stable version of an API.
pub fn newest(api: ApiKey) -> i16 {
    api.max_stable_version()
}

/// Encodes a request frame.
pub fn encode<R: Request>(client_id: &str, version: i16, request: &R) -> Vec<u8> {
    request_frame(client_id, R::API_KEY, version, &request.to_vec(version))
}

/// Returns the request frame for an encoded body.
pub fn request_frame(client_id: &str, api_key: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
    let mut writer = Writer::new();
    let _ = frame::begin_request(&mut writer, api_key, version, CORRELATION_ID, Some(client_id));
    writer.raw(body);
    writer.into_vec().split_off(FRAME_LENGTH_SIZE)
}

/// Decodes a response frame, which must have no trailing bytes.
pub fn decode<R: Request>(frame: &[u8], version: i16) -> R::Response {
    let mut reader = Reader::new(response_body(frame, R::API_KEY, version)).trusted();
    let response = <R::Response as Message>::decode(&mut reader, version).unwrap();
    reader.finish().unwrap();
    response
}

/// Checks the length and the correlation id of a response frame, and returns its body.
fn response_body(frame: &[u8], api_key: ApiKey, version: i16) -> &[u8] {
    let (length, rest) = frame.split_first_chunk().unwrap();
    assert_eq!(u32::from_be_bytes(*length) as usize, rest.len(), "frame length");
    let mut reader = Reader::new(rest);
    assert_eq!(frame::decode_response_head(&mut reader, api_key, version).unwrap(), CORRELATION_ID);
    reader.rest()
}

/// Returns the frame of a response, with its file regions read from the disk.
pub fn assemble(sink: &ResponseSink) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut from = 0;
    for splice in &sink.splices {
        bytes.extend_from_slice(&sink.bytes[from..splice.at]);
        from = splice.at;
        let mut region = vec![0; usize::try_from(splice.size).unwrap()];
        assert_eq!(splice.file.read_at(&mut region, splice.position).unwrap(), region.len());
        bytes.extend(region);
    }
    bytes.extend_from_slice(&sink.bytes[from..]);
    bytes
}

/// Encodes the control plane's response to a shard's request.
pub fn node_response<M: Response>(request: &NodeRequest, response: &M) -> NodeResponse {
    let mut writer = Writer::new();
    let context = &request.context;
    let start = frame::begin_response(&mut writer, M::API_KEY, context.api_version, context.correlation_id);
    response.encode(&mut writer, context.api_version);
    frame::end_frame(&mut writer, start, 0).unwrap();
    NodeResponse { shard: request.shard, request: request.request, frame: Some(writer.into_vec()) }
}

/// A request from one node to another that has no response yet.
#[derive(Clone, Copy, Debug)]
pub struct PeerCall {
    channel: PeerChannel,
    id: u64,
    /// The request's API.
    pub api_key: ApiKey,
    /// The request's version: the newest one that the sender supports.
    pub version: i16,
}

impl PeerCall {
    /// Returns the call and the encoded request body.
    pub fn new(request: &PeerRequest) -> (Self, Vec<u8>) {
        let api_key = request.body.api_key();
        let version = *request.body.versions().end();
        let mut writer = Writer::new();
        request.body.encode(&mut writer, version);
        (Self { channel: request.channel, id: request.id, api_key, version }, writer.into_vec())
    }

    /// Returns the sender's input for a response frame or a transport error.
    pub fn complete(self, frame: Result<&[u8], PeerError>) -> PeerResponse {
        let Self { channel, id, api_key, version } = self;
        let body = frame.map(|frame| Bytes::copy_from_slice(response_body(frame, api_key, version)));
        PeerResponse { channel, id, result: body.map(|body| PeerResponseBody { api_key, version, body }) }
    }
}
