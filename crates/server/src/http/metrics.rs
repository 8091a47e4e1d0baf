//! The Prometheus endpoints. The text may have a million lines, so it is rendered on a blocking thread.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use ottla_monitor::{Monitor, metrics};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

/// Maximum number of scrapes whose text is in memory. Two let a pair of Prometheus servers scrape at once.
pub(crate) const SCRAPES_MAX: usize = 2;
/// Maximum wait for another scrape to end.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for a client to read a response, so that a stalled one does not block other scrapes for long.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Size in bytes up to which a response no longer counts as a scrape once it is rendered.
const SMALL_RESPONSE_SIZE: usize = 1 << 20;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The permits for [`SCRAPES_MAX`] scrapes.
#[derive(Clone)]
struct Scrapes(Arc<Semaphore>);

pub(super) fn routes() -> Router<Arc<Monitor>> {
    Router::new()
        .route("/metrics", get(node_metrics))
        .route("/metrics/cluster", get(cluster_metrics))
        .layer(Extension(Scrapes(Arc::new(Semaphore::new(SCRAPES_MAX)))))
}

async fn node_metrics(
    State(monitor): State<Arc<Monitor>>,
    Extension(scrapes): Extension<Scrapes>,
) -> Response {
    let Some(permit) = scrapes.acquire().await else { return unavailable() };
    respond(permit, metrics::scrape_node(monitor).await).await
}

async fn cluster_metrics(
    State(monitor): State<Arc<Monitor>>,
    Extension(scrapes): Extension<Scrapes>,
) -> Response {
    let Some(permit) = scrapes.acquire().await else { return unavailable() };
    respond(permit, metrics::scrape_cluster(monitor).await).await
}

impl Scrapes {
    async fn acquire(self) -> Option<OwnedSemaphorePermit> {
        timeout(QUEUE_TIMEOUT, self.0.acquire_owned()).await.ok()?.ok()
    }
}

/// Renders the series on a blocking thread, and sends them.
async fn respond(
    permit: OwnedSemaphorePermit,
    render: impl FnOnce() -> Vec<String> + Send + 'static,
) -> Response {
    // The thread holds the permit, because it keeps running if the client disconnects.
    let rendered = tokio::task::spawn_blocking(move || (render(), permit)).await;
    let Ok((chunks, permit)) = rendered else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };

    let size: usize = chunks.iter().map(String::len).sum();
    let body = if size <= SMALL_RESPONSE_SIZE { chunks.concat().into() } else { stream(chunks, permit) };

    // The length lets the client detect a response that has timed out.
    let headers =
        [(header::CONTENT_TYPE, CONTENT_TYPE.to_owned()), (header::CONTENT_LENGTH, size.to_string())];
    (headers, body).into_response()
}

/// Returns a body that releases `chunks` and `permit` when it is sent, or after [`SEND_TIMEOUT`].
fn stream(chunks: Vec<String>, permit: OwnedSemaphorePermit) -> Body {
    let (sender, mut receiver) = mpsc::channel(1);
    tokio::spawn(timeout(SEND_TIMEOUT, async move {
        let _permit = permit;
        for chunk in chunks {
            // The connection gets small copies. If it owned a whole chunk, a stalled client would keep that
            // in memory after the timeout.
            for piece in chunk.as_bytes().chunks(SMALL_RESPONSE_SIZE / 16) {
                if sender.send(Ok::<_, Infallible>(piece.to_vec())).await.is_err() {
                    return;
                }
            }
        }
    }));

    Body::from_stream(futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx)))
}

fn unavailable() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "too many scrapes are in progress; scrape less often\n").into_response()
}
