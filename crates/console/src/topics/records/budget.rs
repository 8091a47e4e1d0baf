//! The bounds of one scan, and the limit on concurrent scans.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::HttpError;
use crate::blocking::SCAN_COUNT_MAX;

/// Maximum time that a scan waits for another one to end.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Size above which a response counts as a running scan until it has been sent.
const LARGE_RESPONSE_SIZE: u64 = 1 << 20;
/// Total size of the encoded records of an export at which its scan stops.
const ENCODED_SIZE_MAX: usize = 8 << 20;

/// The limit on concurrent scans. Clones share it.
#[derive(Clone)]
pub(super) struct ScanLimit(Arc<Semaphore>);

/// The admission of one request. It keeps its permit until the request ends, so that a request never waits
/// for a permit while it holds records in memory.
#[derive(Clone)]
pub(super) struct Admission {
    limit: ScanLimit,
    permit: Arc<OnceCell<Permit>>,
}

/// The permit that a request, its scan and its response share.
type Permit = Arc<OwnedSemaphorePermit>;

/// The reason why a scan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stop {
    /// All readable partitions have been read.
    End,
    /// The page is full.
    Limit,
    Bytes,
    Records,
    Time,
}

/// An amount of work: the bounds of a scan, or the part that it has used.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Work {
    /// Number of records that are compared with the filter.
    pub records: u64,
    /// Number of bytes that are fetched, plus those that decompression adds.
    pub bytes: u64,
    pub milliseconds: u64,
}

/// The bounds of a running scan. It holds the scan's permit, so that the permit is released only after the
/// last decompression has ended.
pub(super) struct Budget {
    bounds: Work,
    used: Work,
    started: Instant,
    /// Set once the cursor has moved. Only the time limit stops a scan before that, so that continuing a scan
    /// always makes progress.
    pub has_progress: bool,
    /// Number of bytes of encoded records that the scan may still hold.
    pub encoded_size_left: usize,
    is_canceled: Arc<AtomicBool>,
    _permit: Permit,
}

/// A guard that exhausts a [`Budget`] when it is dropped. It stops the work on the blocking pool when the
/// HTTP client disconnects, which drops the handler's future.
pub(super) struct CancelOnDrop(Arc<AtomicBool>);

/// A response body that holds a permit.
struct AdmittedBody {
    bytes: Bytes,
    _permit: Permit,
}

/// The middleware that gives each request its [`Admission`]. A large response keeps the permit until it has
/// been sent. Otherwise each slow client could keep such a response in memory.
pub(super) async fn admit_requests(
    State(limit): State<ScanLimit>,
    mut request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let admission = Admission { limit, permit: Arc::default() };
    request.extensions_mut().insert(admission.clone());

    let response = next.run(request).await;
    if response.body().size_hint().lower() <= LARGE_RESPONSE_SIZE {
        return Ok(response);
    }

    let permit = admission.admit().await?;
    let (parts, body) = response.into_parts();
    let failed = |error: axum::Error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let bytes = to_bytes(body, usize::MAX).await.map_err(failed)?;
    Ok(Response::from_parts(parts, Body::from(Bytes::from_owner(AdmittedBody { bytes, _permit: permit }))))
}

impl AsRef<[u8]> for AdmittedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for ScanLimit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SCAN_COUNT_MAX)))
    }
}

impl Admission {
    /// Waits until another scan may run, unless the request has its permit already.
    ///
    /// Errors: 429 if all permits stay in use.
    pub async fn admit(&self) -> Result<Permit, HttpError> {
        self.permit.get_or_try_init(|| self.limit.acquire()).await.cloned()
    }
}

impl ScanLimit {
    async fn acquire(&self) -> Result<Permit, HttpError> {
        let permit = tokio::time::timeout(ADMISSION_TIMEOUT, Arc::clone(&self.0).acquire_owned()).await;
        permit.ok().and_then(Result::ok).map(Arc::new).ok_or_else(|| {
            let message = format!("this node is already running {SCAN_COUNT_MAX} scans; try again shortly");
            HttpError::new(StatusCode::TOO_MANY_REQUESTS, message)
        })
    }
}

impl Budget {
    /// Starts the clock of a scan.
    pub fn start(bounds: Work, permit: Permit) -> (Self, CancelOnDrop) {
        let is_canceled = Arc::new(AtomicBool::new(false));
        let guard = CancelOnDrop(Arc::clone(&is_canceled));

        let used = Work::default();
        let started = Instant::now();
        let budget = Self {
            bounds,
            used,
            started,
            has_progress: false,
            encoded_size_left: ENCODED_SIZE_MAX,
            is_canceled,
            _permit: permit,
        };
        (budget, guard)
    }

    pub fn charge(&mut self, records: u64, bytes: usize) {
        self.used.records = self.used.records.saturating_add(records);
        self.used.bytes = self.used.bytes.saturating_add(bytes as u64);
    }

    pub fn deadline(&self) -> Instant {
        self.started + Duration::from_millis(self.bounds.milliseconds)
    }

    /// Returns the bound that has been reached, if any.
    pub fn exhausted(&self) -> Option<Stop> {
        if self.is_canceled.load(Ordering::Relaxed) || Instant::now() >= self.deadline() {
            Some(Stop::Time)
        } else if self.has_progress && (self.used.bytes >= self.bounds.bytes || self.encoded_size_left == 0) {
            Some(Stop::Bytes)
        } else if self.has_progress && self.used.records >= self.bounds.records {
            Some(Stop::Records)
        } else {
            None
        }
    }

    pub fn used(&self) -> Work {
        Work { milliseconds: self.started.elapsed().as_millis() as u64, ..self.used }
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_keeps_one_permit_after_its_scan() {
        let limit = ScanLimit::default();
        let admission = Admission { limit: limit.clone(), permit: Arc::default() };
        for _ in 0..2 {
            drop(admission.admit().await);
            assert_eq!(limit.0.available_permits(), SCAN_COUNT_MAX - 1);
        }

        drop(admission);
        assert_eq!(limit.0.available_permits(), SCAN_COUNT_MAX);
    }
}
