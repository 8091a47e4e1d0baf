//! The skip of schema ids after a start on a copied directory (docs/design/schemas.md#lost-ids).

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::time::Duration;

use ottla_metadata::topic_name::SCHEMAS;
use ottla_protocol::budget::Tenant;
use ottla_registry::api::Request;
use tokio::time::sleep;

use super::{CLIENT_ID, Service};
use crate::http::Requester;

/// Pause before another attempt.
const BACKOFF: Duration = Duration::from_secs(1);

impl Service {
    /// Stores the skip that is due on this node. Its own next write would do so too, but the other nodes know
    /// of no copy, and one of them may write first.
    pub(super) async fn skip_ids_of_copy(&self) -> Infallible {
        let sources = &self.monitor.sources;
        if sources.last_start_on_copy.is_none() || self.shared.external.is_some() {
            return std::future::pending().await;
        }

        let requester = Requester {
            user: CLIENT_ID.into(),
            address: Ipv4Addr::LOCALHOST.into(),
            tenant: Tenant::Cluster,
        };
        let request = Request {
            method: "POST".to_owned(),
            path: "/ottla/skip-ids?onlyIfDue=true".to_owned(),
            body: String::new(),
        };

        // The skip must not create the topic, because a mirror could then not copy that of its source. A
        // status below 500 is a success, or the refusal of a registry that accepts no changes.
        while sources.image().topics.by_name(SCHEMAS).is_some()
            && self.shared.call(request.clone(), requester.clone()).await.status >= 500
        {
            sleep(BACKOFF).await;
        }
        std::future::pending().await
    }
}
