//! The console's memory for decompressed records, schemas and responses, which all pages and users share.

use std::sync::LazyLock;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use ottla_protocol::budget::{Budget, Reservation, Tenant};
use ottla_protocol::record::reader::RecordReader;
use ottla_registry::Registry;

use crate::{HttpError, Session};

/// The limit in bytes for records. A scan can decompress its largest batch while two others read theirs.
const RECORD_MEMORY_MAX: usize = 176 << 20;
/// The limit in bytes for the schemas that requests have read, and for unsent responses.
const REQUEST_MEMORY_MAX: usize = 64 << 20;
/// Size in bytes up to which a response is never refused. The number of requests bounds these.
const SMALL_RESPONSE_SIZE: usize = 64 << 10;

static REQUESTS: LazyLock<Budget> = LazyLock::new(Budget::default);
static RECORDS: LazyLock<Budget> = LazyLock::new(Budget::default);

/// Returns a reader of batches of up to `size_max` decompressed bytes.
pub(crate) fn record_reader(size_max: usize) -> RecordReader {
    RecordReader::new(RECORDS.clone(), RECORD_MEMORY_MAX, size_max)
}

/// Returns the same registry, which reserves what it reads for `tenant`.
pub(crate) fn charging(registry: Registry, tenant: &Tenant) -> Registry {
    registry.with_budget(&REQUESTS.of(tenant), REQUEST_MEMORY_MAX)
}

/// The middleware that keeps each response reserved until its last byte has been sent.
///
/// Errors: status 429 for a large response to a read, if the user's share of the memory is used up.
pub(crate) async fn reserve_responses(request: Request, next: Next) -> Result<Response, HttpError> {
    let tenant = request.extensions().get::<Session>().map(|session| session.tenant.clone());
    let budget = REQUESTS.of(&tenant.unwrap_or_default());
    let method = request.method().clone();

    // No handler streams its response, so this neither waits nor copies.
    let (parts, body) = next.run(request).await.into_parts();
    let failed = |error: axum::Error| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let bytes = to_bytes(body, usize::MAX).await.map_err(failed)?;

    Ok(Response::from_parts(parts, Body::from(reserve_body(bytes, &method, &budget)?)))
}

fn reserve_body(bytes: Bytes, method: &Method, budget: &Budget) -> Result<Bytes, HttpError> {
    let size = bytes.len();
    let mut reserved = budget.reserve(0);

    // The result of a change must not be replaced with an error. A response that exceeds the whole limit asks
    // only for the limit, so it is sent if no other memory is reserved.
    let is_refusable = method.is_safe() && size > SMALL_RESPONSE_SIZE;
    if is_refusable && !reserved.try_resize(size.min(REQUEST_MEMORY_MAX), REQUEST_MEMORY_MAX) {
        let message = "too many large responses are in progress; try again shortly";
        return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, message));
    }

    reserved.resize(size);
    Ok(Bytes::from_owner(ReservedBody { bytes, _reserved: reserved }))
}

/// The bytes of a response, which keep their reservation until the connection drops them.
struct ReservedBody {
    bytes: Bytes,
    _reserved: Reservation,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_responses_refuse_only_the_large_reads_of_their_user() {
        let budget = Budget::default();
        let page = Bytes::from(vec![0; REQUEST_MEMORY_MAX / 32]);
        let respond = |user: &str, method: &Method, size: usize| {
            reserve_body(page.slice(..size), method, &budget.of(&Tenant::User(user.into())))
        };

        let unsent: Vec<_> = (0..40).filter_map(|_| respond("eve", &Method::GET, page.len()).ok()).collect();
        assert_eq!(unsent.len(), 32);

        respond("eve", &Method::GET, SMALL_RESPONSE_SIZE).unwrap();
        respond("eve", &Method::POST, page.len()).unwrap();
        respond("bob", &Method::GET, page.len()).unwrap();

        drop(unsent);
        assert_eq!(budget.used(), 0);
    }
}
