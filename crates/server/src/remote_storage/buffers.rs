//! Reusable buffers for the large downloads of a store.
//!
//! The allocator returns large blocks to the system at once, so a new buffer costs a page fault for every
//! 4 KiB. A full cache evicts one block for each that it downloads, so few spare buffers suffice.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::{Error, GetResult, GetResultPayload};

/// Sizes in bytes of the buffers that are reused.
const SIZES: std::ops::RangeInclusive<usize> = 2 << 20..=4 << 20;
/// Maximum number of unused buffers.
const SPARE_MAX: usize = 2;

/// The unused buffers of a store.
#[derive(Clone, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// A download, whose buffer returns to `pool` when it is dropped.
struct Download {
    bytes: Vec<u8>,
    pool: Buffers,
}

impl Buffers {
    /// Reads the body of a response.
    ///
    /// Errors: the transfer fails, or its size is not the announced one.
    pub(super) async fn collect(&self, response: GetResult) -> object_store::Result<Bytes> {
        let size = usize::try_from(response.range.end - response.range.start).unwrap_or(usize::MAX);
        if !SIZES.contains(&size) || !matches!(response.payload, GetResultPayload::Stream(_)) {
            return response.bytes().await;
        }

        // The cache counts only the length of a buffer, so a spare one is used only if its capacity is exact.
        let spare = self.lock().pop().filter(|spare| spare.capacity() == size);
        let mut download =
            Download { bytes: spare.unwrap_or_else(|| Vec::with_capacity(size)), pool: self.clone() };

        // The loop stops as soon as the body is too long, so that its memory is bounded.
        let mut chunks = response.into_stream();
        while download.bytes.len() <= size
            && let Some(chunk) = chunks.try_next().await?
        {
            download.bytes.extend_from_slice(&chunk);
        }

        if download.bytes.len() != size {
            let source = format!("expected {size} bytes, got {}", download.bytes.len()).into();
            return Err(Error::Generic { store: "download", source });
        }
        Ok(Bytes::from_owner(download))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Download {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let mut spare = self.pool.lock();
        if spare.len() < SPARE_MAX && SIZES.contains(&self.bytes.capacity()) {
            self.bytes.clear();
            spare.push(std::mem::take(&mut self.bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};
    use object_store::memory::InMemory;
    use object_store::{ObjectStoreExt, path::Path};

    use super::*;

    const SIZE: usize = 3 << 20;

    /// Returns a response that announces [`SIZE`] bytes, and has `count` mebibytes of `byte`.
    async fn response(byte: u8, count: usize) -> GetResult {
        let store = InMemory::new();
        let path = Path::from("key");
        store.put(&path, vec![0; SIZE].into()).await.unwrap();
        let mut response = store.get(&path).await.unwrap();
        let chunks = stream::iter((0..count).map(move |_| Ok(Bytes::from(vec![byte; 1 << 20]))));
        response.payload = GetResultPayload::Stream(chunks.boxed());
        response
    }

    #[tokio::test]
    async fn buffer_is_reused_without_its_content_and_a_wrong_size_is_an_error() {
        let buffers = Buffers::default();
        drop(buffers.collect(response(1, 3).await).await.unwrap());
        assert_eq!(buffers.lock().len(), 1);
        let second = buffers.collect(response(2, 3).await).await.unwrap();
        assert!(buffers.lock().is_empty() && second == vec![2; SIZE]);
        for count in [2, 4] {
            assert!(buffers.collect(response(3, count).await).await.is_err());
        }
    }
}
