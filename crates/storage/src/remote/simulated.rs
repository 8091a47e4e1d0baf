//! An object store in memory that fails, hangs, throttles, loses responses and applies writes late.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::random::Random;

use super::{ObjectInfo, ObjectStore, RemoteError, RemoteErrorKind};

/// The deadline of a call that hangs.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// A fault of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// The call fails without effect.
    Fail,
    /// The call is rejected with "503 Slow Down" after a second.
    Throttle,
    /// The call has no effect, and fails after [`TIMEOUT`]. An upload leaves its parts behind.
    Hang,
    /// The call takes effect, and fails after [`TIMEOUT`].
    LoseResponse,
    /// The call fails after [`TIMEOUT`]. A write takes effect at [`SimulatedStore::apply_late_writes`].
    ApplyLate,
}

impl StoreFault {
    /// All faults.
    pub const ALL: [Self; 5] = [Self::Fail, Self::Throttle, Self::Hang, Self::LoseResponse, Self::ApplyLate];
}

/// The store. Clones share their contents. Calls return at once, and add up the time that they would take.
#[derive(Clone, Debug)]
pub struct SimulatedStore(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    objects: BTreeMap<String, Bytes>,
    /// The objects that were deleted since the last [`SimulatedStore::take_deleted`].
    deleted: BTreeMap<String, Bytes>,
    unfinished_uploads: BTreeSet<String>,
    late_writes: Vec<(String, Bytes)>,
    /// The possible faults, and the probability of one in percent.
    faults: (Vec<StoreFault>, usize),
    /// Only calls whose key ends with this suffix have faults.
    faulty_suffix: &'static str,
    random: Random,
    elapsed: Duration,
    read_count: u64,
}

impl SimulatedStore {
    /// Creates an empty store without faults.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            objects: BTreeMap::new(),
            deleted: BTreeMap::new(),
            unfinished_uploads: BTreeSet::new(),
            late_writes: Vec::new(),
            faults: (Vec::new(), 0),
            faulty_suffix: "",
            random: Random::new(seed),
            elapsed: Duration::ZERO,
            read_count: 0,
        })))
    }

    /// Makes `percent` of all further calls have one of `faults`.
    pub fn set_faults(&self, faults: &[StoreFault], percent: usize) {
        self.lock().faults = (faults.to_vec(), percent);
    }

    /// Restricts the faults to the keys that end with `suffix`.
    pub fn restrict_faults(&self, suffix: &'static str) {
        self.lock().faulty_suffix = suffix;
    }

    /// Applies the writes that have failed with [`StoreFault::ApplyLate`].
    pub fn apply_late_writes(&self) {
        let state = &mut *self.lock();
        state.objects.extend(state.late_writes.drain(..));
    }

    /// Returns the time that faults have added to the calls since the previous call of this method.
    #[must_use]
    pub fn take_elapsed(&self) -> Duration {
        std::mem::take(&mut self.lock().elapsed)
    }

    /// Returns all objects.
    #[must_use]
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.lock().objects.clone()
    }

    /// Returns the objects that calls have deleted since the previous call of this method.
    #[must_use]
    pub fn take_deleted(&self) -> BTreeMap<String, Bytes> {
        std::mem::take(&mut self.lock().deleted)
    }

    /// Replaces an object, or removes it for `None`, without faults.
    pub fn set(&self, key: &str, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.lock().objects.insert(key.to_owned(), bytes),
            None => self.lock().objects.remove(key),
        };
    }

    /// Returns the keys of the uploads whose parts are left behind.
    #[must_use]
    pub fn unfinished_uploads(&self) -> BTreeSet<String> {
        self.lock().unfinished_uploads.clone()
    }

    /// Returns the number of calls of [`ObjectStore::get`].
    #[must_use]
    pub fn read_count(&self) -> u64 {
        self.lock().read_count
    }

    /// Runs one call, unless a fault prevents it. `written` is the object that it writes.
    fn call<T>(
        &self,
        key: &str,
        written: Option<&Bytes>,
        run: impl FnOnce(&mut State) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let state = &mut *self.lock();
        let (faults, percent) = &state.faults;
        if faults.is_empty() || !key.ends_with(state.faulty_suffix) || state.random.below(100) >= *percent {
            return run(state);
        }

        let fault = faults[state.random.below(faults.len())];
        state.elapsed += match fault {
            StoreFault::Fail => Duration::ZERO,
            StoreFault::Throttle => Duration::from_secs(1),
            StoreFault::Hang | StoreFault::LoseResponse | StoreFault::ApplyLate => TIMEOUT,
        };

        match (fault, written) {
            (StoreFault::LoseResponse, _) => drop(run(state)),
            (StoreFault::ApplyLate, Some(bytes)) => state.late_writes.push((key.to_owned(), bytes.clone())),
            _ => {}
        }
        Err(RemoteError::new(RemoteErrorKind::Unavailable, key, format!("simulated fault {fault:?}")))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ObjectStore for SimulatedStore {
    fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        self.lock().read_count += 1;
        self.call(key, None, |state| {
            let missing = || RemoteError::new(RemoteErrorKind::Missing, key, "no such key");
            let bytes = state.objects.get(key).ok_or_else(missing)?;
            let clamp = |position: u64| usize::try_from(position).unwrap_or(usize::MAX).min(bytes.len());
            Ok(range.map_or_else(|| bytes.clone(), |range| bytes.slice(clamp(range.start)..clamp(range.end))))
        })
    }

    fn put(&self, key: &str, bytes: Bytes) -> Result<(), RemoteError> {
        self.call(key, Some(&bytes), |state| {
            state.unfinished_uploads.remove(key);
            state.objects.insert(key.to_owned(), bytes.clone());
            Ok(())
        })
    }

    fn create(&self, key: &str, bytes: Bytes) -> Result<bool, RemoteError> {
        self.call(key, None, |state| {
            let is_new = !state.objects.contains_key(key);
            state.objects.entry(key.to_owned()).or_insert(bytes);
            Ok(is_new)
        })
    }

    fn upload(
        &self,
        key: &str,
        size: u64,
        read: &dyn Fn(Range<u64>) -> Result<Bytes, RemoteError>,
    ) -> Result<(), RemoteError> {
        self.lock().unfinished_uploads.insert(key.to_owned());
        self.put(key, read(0..size)?)
    }

    fn abort_upload(&self, key: &str) -> Result<(), RemoteError> {
        self.call(key, None, |state| Ok(_ = state.unfinished_uploads.remove(key)))
    }

    fn list(&self, dir: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        self.call(dir, None, |state| {
            let objects = state.objects.range(dir.to_owned()..).take_while(|(key, _)| key.starts_with(dir));
            let mut objects: Vec<_> = objects
                .map(|(key, bytes)| ObjectInfo { key: key.clone(), size: bytes.len() as u64 })
                .collect();
            // A real store shows an unfinished upload by the object that records its id.
            let unfinished = state.unfinished_uploads.iter().filter(|key| key.starts_with(dir));
            objects.extend(unfinished.map(|key| ObjectInfo { key: format!("{key}.upload"), size: 0 }));
            Ok(objects)
        })
    }

    fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        keys.iter().try_for_each(|key| {
            self.call(key, None, |state| {
                state.deleted.extend(state.objects.remove_entry(key));
                Ok(())
            })
        })
    }
}
