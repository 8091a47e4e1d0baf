//! The replacement for all services on a node in safe mode.
//!
//! It reads no record and parses no request. It only responds on the services' listeners, so that their
//! clients get the reason instead of a timeout.

use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::BoxFuture;
use ottla_metadata::config::BrokerConfig;
use ottla_protocol::budget::Reservation;
use ottla_registry::api::{self, ApiError, Code, Response};

use crate::Context;
use crate::http::{Api, ApiRequest, RequestMemory};

/// Returns the error for every request to the registry or the HTTP producer. Its status is 503.
pub(crate) fn rejection(config: &BrokerConfig) -> ApiError {
    Code::SafeMode.error(ottla_monitor::safe_mode::rejection(config.node.id))
}

/// Rejects the requests on the services' listeners, until the future is dropped.
pub(crate) async fn run(Context { monitor, registry, connection_count_max, .. }: &Context) {
    tracing::warn!("running in safe mode; no background service is started");

    let config = &monitor.sources.config;
    let api: Arc<dyn Api> = Arc::new(RejectingApi {
        error: rejection(config),
        memory: RequestMemory::new(config),
        body_size_max: config.registry.rest_body_size_max.max(api::BODY_SIZE_MAX),
    });

    let serving = registry.listener.iter().chain(&registry.rest_listener).map(|listener| {
        let serving =
            Arc::clone(listener).serve(Arc::clone(&api), Arc::clone(monitor), *connection_count_max);
        async move {
            let Err(error) = serving.await;
            tracing::warn!(listener = listener.name(), %error, "failed to serve a listener in safe mode");
        }
    });
    join_all(serving).await;

    // The monitor's thread would end with this future.
    std::future::pending::<()>().await;
}

struct RejectingApi {
    error: ApiError,
    memory: RequestMemory,
    /// The larger limit of the two APIs, so that no valid request gets a permanent error.
    body_size_max: usize,
}

impl Api for RejectingApi {
    fn memory(&self) -> &RequestMemory {
        &self.memory
    }

    fn body_size_max(&self) -> usize {
        self.body_size_max
    }

    fn handle<'a>(
        self: Arc<Self>,
        _: ApiRequest,
        _: &'a mut Reservation,
    ) -> BoxFuture<'a, (Response, &'static str)> {
        Box::pin(std::future::ready((Response::from(self.error.clone()), "application/json")))
    }
}
