//! The implementation of [`ObjectStore`] on a [`Backend`].
//!
//! The parts of an unfinished multipart upload are invisible, but are billed. The object `<key>.upload` holds
//! the upload's id from before the first part until after the last, so that any process can abort it.

use std::cell::Cell;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, GetOptions, MultipartId, ObjectStoreExt, PutMode, PutOptions,
};
use ottla_storage::remote::{ObjectInfo, ObjectStore, RemoteError, RemoteErrorKind};
use tokio::sync::Semaphore;

use super::backend::Backend;
use super::buffers::Buffers;
use super::calls::{Calls, Cancellation};
use super::config::StoreConfig;
use super::errors;

/// Maximum number of parts of one upload that are in flight.
const PARTS_IN_FLIGHT: usize = 4;
/// Number of parts that all uploads together may hold in memory, however little memory there is.
const PARTS_IN_MEMORY_MIN: usize = 2;
/// Maximum number of objects that one call deletes: the limit of S3's DeleteObjects.
const DELETE_COUNT_MAX: usize = 1000;

type Read<'a> = &'a dyn Fn(Range<u64>) -> Result<Bytes, RemoteError>;

/// A bucket or a directory. The deadline applies to each part of an upload, each page of a listing, and each
/// [`DELETE_COUNT_MAX`] deletions.
pub(super) struct Store {
    location: String,
    backend: Backend,
    calls: Calls,
    buffers: Buffers,
    part_size: u64,
    /// One permit for each part in memory.
    parts: Semaphore,
    /// The attributes of the objects that [`ObjectStore::upload`] writes.
    attributes: Attributes,
}

impl Store {
    /// Creates a store whose uploads hold at most `upload_memory` bytes, or [`PARTS_IN_MEMORY_MIN`] parts.
    pub(super) fn new(
        config: &StoreConfig,
        upload_memory: usize,
        cpu_count: usize,
        cancellation: Option<&Cancellation>,
    ) -> anyhow::Result<Self> {
        let class = config.storage_class.iter().map(|class| (Attribute::StorageClass, class.clone()));
        Ok(Self {
            location: config.to_string(),
            backend: Backend::new(config)?,
            calls: Calls::new(config.call_timeout, cpu_count, cancellation)?,
            buffers: Buffers::default(),
            part_size: config.part_size as u64,
            parts: Semaphore::new((upload_memory / config.part_size).max(PARTS_IN_MEMORY_MIN)),
            attributes: class.collect(),
        })
    }

    /// Writes an object unless it exists, and returns `true` if it has. Returns `None` if the store rejects
    /// conditional writes.
    pub(super) fn create_atomically(&self, key: &str, bytes: Bytes) -> Result<Option<bool>, RemoteError> {
        let objects = &self.backend.objects;
        let create = async |path| match objects.put_opts(&path, bytes.into(), PutMode::Create.into()).await {
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(Some(false)),
            Err(error) if errors::is_not_implemented(&error) => Ok(None),
            result => result.map(|_| Some(true)),
        };
        self.calls.run(key, self.call(key, create))
    }

    /// Makes one call with the path of `key`.
    async fn call<T>(
        &self,
        key: &str,
        call: impl AsyncFnOnce(Path) -> object_store::Result<T>,
    ) -> Result<T, RemoteError> {
        self.calls.call(key, async { call(self.backend.locate(key).await?).await }).await
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let objects = &self.backend.objects;
        self.call(key, async |path| {
            // A request cannot have an empty range. The call must still fail if the object is missing.
            if range.as_ref().is_some_and(Range::is_empty) {
                return objects.head(&path).await.map(|_| Bytes::new());
            }

            match objects.get_opts(&path, GetOptions::new().with_range(range)).await {
                Err(error) if errors::is_beyond_end(&error) => Ok(Bytes::new()),
                result => self.buffers.collect(result?).await,
            }
        })
        .await
    }

    async fn write(&self, key: &str, bytes: Bytes, options: PutOptions) -> Result<(), RemoteError> {
        self.call(key, async |path| {
            self.backend.objects.put_opts(&path, bytes.into(), options).await.map(drop)
        })
        .await
    }

    async fn remove(&self, keys: &[String]) -> Result<(), RemoteError> {
        for keys in keys.chunks(DELETE_COUNT_MAX) {
            let paths = keys.iter().map(|key| self.backend.path(key));
            self.call(&keys[0], async |_| self.backend.delete(paths.collect::<Result<_, _>>()?).await)
                .await?;
        }
        Ok(())
    }

    async fn upload_in_parts(&self, key: &str, size: u64, read: Read<'_>) -> Result<(), RemoteError> {
        // First abort an earlier attempt. An outage may have failed both that attempt and its abort, and the
        // new marker would replace the only record of its id. A missing permission to abort is ignored,
        // because it must not stop the uploads.
        match self.abort_marked(key).await {
            Err(error) if error.kind != RemoteErrorKind::Denied => return Err(error),
            _ => {}
        }

        let id = self.call(key, async |path| self.backend.begin_upload(&path, self.attributes.clone()).await);
        let id = id.await?;
        let result = self.write_parts(key, &id, size, read).await;

        // After a failure here the marker remains, until the next attempt or the segment's deletion.
        let _ = match result {
            Ok(()) => self.remove(&[marker_of(key)]).await,
            Err(_) => self.abort(key, &id).await,
        };
        result
    }

    /// Writes the marker and then the parts of the upload `id`, and completes it.
    async fn write_parts(
        &self,
        key: &str,
        id: &MultipartId,
        size: u64,
        read: Read<'_>,
    ) -> Result<(), RemoteError> {
        // The marker comes first, so that the upload can be found and aborted if this process dies. In a
        // store that is a directory, `prepare_parts` creates the file that collects the parts, and needs the
        // parent directory that the marker has created. A bucket needs no preparation.
        self.write(&marker_of(key), id.clone().into(), PutOptions::default()).await?;
        self.call(key, async |path| self.backend.prepare_parts(&path).await).await?;

        let put_part = async |index: u64| {
            let _memory = self.parts.acquire().await;
            let start = index * self.part_size;
            let bytes = read(start..size.min(start + self.part_size))?;
            self.call(key, async |path| {
                self.backend.put_part(&path, id, (index as usize, start), bytes).await
            })
            .await
        };

        // After an error, no further part starts, but those in flight are awaited. The store would keep a
        // part that arrives after the abort.
        let has_failed = Cell::new(false);
        let indexes = (0..size.div_ceil(self.part_size)).take_while(|_| !has_failed.get());
        let parts = stream::iter(indexes)
            .map(async |index| put_part(index).await.inspect_err(|_| has_failed.set(true)));
        let parts: Vec<_> = parts.buffered(PARTS_IN_FLIGHT).collect().await;
        let parts = parts.into_iter().collect::<Result<_, _>>()?;

        self.call(key, async |path| self.backend.complete_upload(&path, id, parts, size).await).await
    }

    /// Aborts the upload whose id is in the marker of `key`, if there is one.
    async fn abort_marked(&self, key: &str) -> Result<(), RemoteError> {
        match self.read(&marker_of(key), None).await {
            Err(error) if error.kind == RemoteErrorKind::Missing => Ok(()),
            id => self.abort(key, &String::from_utf8_lossy(&id?).into_owned()).await,
        }
    }

    async fn abort(&self, key: &str, id: &MultipartId) -> Result<(), RemoteError> {
        self.call(key, async |path| self.backend.abort_upload(&path, id).await).await?;
        self.remove(&[marker_of(key)]).await
    }
}

impl ObjectStore for Store {
    fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        self.calls.run(key, self.read(key, range))
    }

    fn put(&self, key: &str, bytes: Bytes) -> Result<(), RemoteError> {
        self.calls.run(key, self.write(key, bytes, PutOptions::default()))
    }

    fn create(&self, key: &str, bytes: Bytes) -> Result<bool, RemoteError> {
        if let Some(is_created) = self.create_atomically(key, bytes.clone())? {
            return Ok(is_created);
        }

        // Without conditional writes, two callers at the same moment can both succeed.
        let objects = &self.backend.objects;
        let create = async |path| match objects.head(&path).await {
            Err(Error::NotFound { .. }) => objects.put(&path, bytes.into()).await.map(|_| true),
            result => result.map(|_| false),
        };
        self.calls.run(key, self.call(key, create))
    }

    fn upload(&self, key: &str, size: u64, read: Read<'_>) -> Result<(), RemoteError> {
        // `read` may itself call this store, and a thread cannot enter the runtime twice. So it leaves the
        // runtime for the call.
        let read: Read<'_> = &|range| tokio::task::block_in_place(|| read(range));

        self.calls.run(key, async {
            if size > self.part_size {
                return self.upload_in_parts(key, size, read).await;
            }

            let _memory = self.parts.acquire().await;
            self.write(key, read(0..size)?, self.attributes.clone().into()).await
        })
    }

    fn abort_upload(&self, key: &str) -> Result<(), RemoteError> {
        self.calls.run(key, self.abort_marked(key))
    }

    fn list(&self, dir: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        let listed = self.calls.run(dir, async {
            let mut listing = self.call(dir, async |path| Ok(self.backend.objects.list(Some(&path)))).await?;
            let mut objects = Vec::new();
            while let Some(object) = self.calls.call(dir, listing.try_next()).await? {
                // Some tools create an object that is named like the directory.
                let key = self.backend.key(&object.location).filter(|key| key.starts_with(dir));
                objects.extend(key.map(|key| ObjectInfo { key: key.to_owned(), size: object.size }));
            }
            Ok(objects)
        });

        // A directory without objects gives an empty listing. So `Missing` means that the bucket is missing.
        listed.map_err(|error| match error.kind {
            RemoteErrorKind::Missing => RemoteError { kind: RemoteErrorKind::Denied, ..error },
            _ => error,
        })
    }

    fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        keys.first().map_or(Ok(()), |key| self.calls.run(key, self.remove(keys)))
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

fn marker_of(key: &str) -> String {
    format!("{key}.upload")
}
