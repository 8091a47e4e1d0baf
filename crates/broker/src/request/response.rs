//! Encoded responses: bytes in memory, with records spliced in from log files.

use std::sync::Arc;

use ottla_metadata::image::ClientQuotaType;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::{self, FrameStart};
use ottla_protocol::message::Response;
use ottla_protocol::time::Monotonic;
use ottla_protocol::wire::Writer;
use ottla_storage::io::DiskFile;

use crate::request::RequestContext;

/// Initial buffer capacity in bytes, enough for most Produce and Fetch responses without their records.
const USUAL_SIZE: usize = 192;

/// A region of a log file that is sent as part of a response, without being copied into the broker's memory.
#[derive(Clone)]
pub struct Splice {
    /// The index in [`ResponseSink::bytes`] before which the region is inserted.
    pub at: usize,
    /// The file to read.
    pub file: Arc<dyn DiskFile>,
    /// Position of the region in the file, in bytes.
    pub position: u64,
    /// Size of the region in bytes.
    pub size: u64,
}

/// One or more complete response frames, in sending order.
#[derive(Default)]
pub struct ResponseSink {
    /// The bytes from memory.
    pub bytes: Vec<u8>,
    /// The file regions, sorted by `at`.
    pub splices: Vec<Splice>,
    /// Set if a response was dropped because it was too large for a frame. The connection must then be
    /// closed.
    pub is_broken: bool,
    /// Set if the client is over a quota. The host must start no further request of the connection before
    /// this time. A request that has no response yet, or none at all, can set it too.
    pub muted_until: Option<Monotonic>,
    /// The quota that has caused `muted_until`.
    pub muted_by: Option<ClientQuotaType>,
}

/// Returns a response as a whole frame, or `None` if it is too large for one.
pub fn encode_frame<M: Response>(context: &RequestContext, message: &M) -> Option<Vec<u8>> {
    let mut sink = ResponseSink::default();
    encode(&mut sink, context, message);
    (!sink.is_broken).then_some(sink.bytes)
}

impl ResponseSink {
    /// Returns `true` if there is nothing to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.splices.is_empty()
    }

    /// Returns the number of bytes to send, including file regions.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.bytes.len() as u64 + self.splices.iter().map(|splice| splice.size).sum::<u64>()
    }

    /// Returns the bytes held in memory, including records that were copied because their files could not
    /// stay open.
    #[must_use]
    pub fn memory_size(&self) -> usize {
        self.bytes.len() + self.splices.iter().map(|splice| splice.file.memory_size()).sum::<usize>()
    }

    /// Returns all bytes, with the file regions read into them, or `None` if a read fails. A region is
    /// selected only once it is in the page cache.
    pub(crate) fn into_bytes(self) -> Option<Vec<u8>> {
        if self.splices.is_empty() {
            return Some(self.bytes);
        }

        let mut all = Vec::with_capacity(self.size() as usize);
        let mut copied = 0;
        for Splice { at, file, position, size } in &self.splices {
            all.extend_from_slice(&self.bytes[copied..*at]);
            let start = all.len();
            all.resize(start + *size as usize, 0);
            ottla_storage::io::read_exact_at(&**file, &mut all[start..], *position).ok()?;
            copied = *at;
        }

        all.extend_from_slice(&self.bytes[copied..]);
        Some(all)
    }

    /// Appends the responses in `later`.
    pub fn append(&mut self, mut later: Self) {
        later.is_broken |= self.is_broken;
        if self.is_empty() {
            *self = later;
            return;
        }

        let base = self.bytes.len();
        self.bytes.append(&mut later.bytes);
        self.splices
            .extend(later.splices.into_iter().map(|splice| Splice { at: base + splice.at, ..splice }));
    }
}

/// The result of passing a request to a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dispatch {
    /// The response is in the sink.
    Done,
    /// The request has no response (a Produce with acks=0).
    NoResponse,
    /// The response follows as [`ShardEffect::Respond`](crate::shard::ShardEffect::Respond).
    Deferred,
    /// The request cannot get a response, and the connection must be closed.
    Close,
}

/// Appends a response frame to the sink: size, header and body.
pub(crate) fn encode<M: Response>(sink: &mut ResponseSink, context: &RequestContext, message: &M) {
    let mut frame = FrameWriter::begin(sink, context);
    message.encode(&mut frame.writer, context.api_version);
    frame.end();
}

/// Appends the frame of an immediate response to the sink.
#[allow(clippy::needless_pass_by_value, reason = "callers pass the result of a handler")]
pub(crate) fn respond<M: Response>(
    sink: &mut ResponseSink,
    context: &RequestContext,
    message: M,
) -> Dispatch {
    encode(sink, context, &message);
    Dispatch::Done
}

/// Writer of one response frame into a sink.
pub(crate) struct FrameWriter<'a> {
    sink: &'a mut ResponseSink,
    start: FrameStart,
    /// Bytes of the file regions in this frame, which count in its size.
    spliced: usize,
    /// Writes the frame's bytes.
    pub writer: Writer,
}

impl<'a> FrameWriter<'a> {
    /// Begins the frame of a request's response with its header.
    pub fn begin(sink: &'a mut ResponseSink, context: &RequestContext) -> Self {
        Self::begin_in(sink, context.api_key, context.api_version, context.correlation_id)
    }

    /// Begins a frame in `version`, which may differ from the request's.
    pub fn begin_in(sink: &'a mut ResponseSink, api: ApiKey, version: i16, correlation_id: i32) -> Self {
        sink.bytes.reserve(USUAL_SIZE);
        let mut writer = Writer::from(std::mem::take(&mut sink.bytes));
        let start = frame::begin_response(&mut writer, api, version, correlation_id);
        Self { sink, start, spliced: 0, writer }
    }

    /// Inserts a file region into the frame, before index `at` of the writer's bytes.
    pub fn splice(&mut self, at: usize, file: Arc<dyn DiskFile>, position: u64, size: usize) {
        self.sink.splices.push(Splice { at, file, position, size: size as u64 });
        self.spliced += size;
    }

    /// Ends the frame, and fills in its size.
    pub fn end(mut self) {
        let framed = frame::end_frame(&mut self.writer, self.start, self.spliced);
        self.sink.bytes = self.writer.into_vec();

        if let Err(error) = framed {
            tracing::warn!(%error, "a response is too large");
            *self.sink = ResponseSink { is_broken: true, ..ResponseSink::default() };
        }
    }
}
