//! Thread-local cache of zstd contexts. Creating one costs 8 µs, more than decompressing a 10 KB batch.
//!
//! Each thread caches one decoder and one compressor. Earlier use of a context does not affect its output
//! for valid input.

use std::cell::Cell;
use zstd::bulk::Compressor;
use zstd::stream::raw::{Decoder, Operation};

use crate::record::compression::cache::{keep, take};

thread_local! {
    static DECODER: Cell<Option<Decoder<'static>>> = const { Cell::new(None) };
    static COMPRESSOR: Cell<Option<Compressor<'static>>> = const { Cell::new(None) };
}

/// Highest level whose compressor is cached. Higher levels need tens of MiB.
const LEVEL_KEPT_MAX: i32 = 6;

/// Returns a decoder in its initial state, or `None` if it cannot be allocated.
pub(super) fn take_decoder() -> Option<Decoder<'static>> {
    match take(&DECODER) {
        Some(mut decoder) => decoder.reinit().ok().map(|()| decoder),
        None => Decoder::new().ok(),
    }
}

/// Returns a decoder to the cache, in any state.
pub(super) fn keep_decoder(decoder: Decoder<'static>) {
    keep(&DECODER, decoder);
}

/// Compresses `bytes` into one frame. `level` must be a valid zstd level.
pub(super) fn compress(level: i32, bytes: &[u8]) -> Vec<u8> {
    const ANY: &str = "zstd compression fails only when out of memory";
    let mut compressor = take(&COMPRESSOR).unwrap_or_else(|| Compressor::new(level).expect(ANY));
    compressor.set_compression_level(level).expect(ANY);
    let frame = compressor.compress(bytes).expect(ANY);

    if level <= LEVEL_KEPT_MAX {
        keep(&COMPRESSOR, compressor);
    }
    frame
}
