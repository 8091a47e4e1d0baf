//! The host of a synchronization: it performs the effects of `ottla_mirror::sync` with two clients.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ottla_client::{Client, Error, RequestError};
use ottla_metadata::config::mirrors::SynchronizerId;
use ottla_metadata::image::MetadataImage;
use ottla_mirror::sync::{Call, Host, Pending, Refusal, Reply, SchemaImport, Side, Transport};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::Request;
use ottla_protocol::time::Now;
use ottla_protocol::types::BrokerId;
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use super::{API_TIMEOUT, Mirror, Node, schemas, with_brokers};

/// The host of one round or query. It keeps its client of the source, even if the mirror's file changes.
pub(super) struct ClientHost<'a> {
    node: &'a Node,
    mirror: Option<&'a Mirror>,
    source: OnceCell<Client>,
    /// The client id from [`Host::identify`].
    client_id: RefCell<Option<String>>,
}

impl<'a> ClientHost<'a> {
    pub fn new(mirror: &'a Mirror) -> Self {
        Self { mirror: Some(mirror), ..Self::without_source(&mirror.node) }
    }

    pub fn without_source(node: &'a Node) -> Self {
        Self { node, mirror: None, source: OnceCell::new(), client_id: RefCell::default() }
    }

    fn mirror(&self) -> anyhow::Result<&'a Mirror> {
        self.mirror.context("this task has no source")
    }

    async fn connect_to_source(&self) -> anyhow::Result<Client> {
        let mirror = self.mirror()?;

        // After a failure the client is dropped, because it would keep the brokers of a source that was
        // replaced.
        with_brokers(mirror.source().await?).await.inspect_err(|_| drop(mirror.source.take()))
    }

    async fn local_client(&self) -> anyhow::Result<Client> {
        let client_id = self.client_id.borrow().clone();
        match client_id {
            Some(client_id) => self.node.client_as(&client_id, &self.mirror()?.epoch_client).await,
            None => self.node.client().await,
        }
    }

    async fn exchange(&self, side: Side, broker: Option<BrokerId>, call: Call) -> anyhow::Result<Reply> {
        let client = match side {
            Side::Source => self.source.get_or_try_init(|| self.connect_to_source()).await?.clone(),
            Side::Local => self.local_client().await?,
        };
        let result = call.send_with(&mut Destination { client: &client, broker }).await;

        // The broker may be new, or have another address.
        if result.is_err() && broker.is_some() {
            with_brokers(client).await?;
        }
        result
    }
}

impl Host for ClientHost<'_> {
    fn now(&self) -> Now {
        self.node.sources().host.now()
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.node.sources().image()
    }

    fn identify(&self, id: Option<SynchronizerId<'_>>) {
        self.client_id.replace(id.map(|id| id.to_string()));
    }

    fn send(&self, side: Side, broker: Option<BrokerId>, call: Call) -> Pending<'_, anyhow::Result<Reply>> {
        Box::pin(async move {
            timeout(API_TIMEOUT, self.exchange(side, broker, call))
                .await
                .context("a broker did not respond")?
        })
    }

    fn sleep(&self, duration: Duration) -> Pending<'_, ()> {
        Box::pin(sleep(duration))
    }

    fn run_job(&self, job: Box<dyn FnOnce() + Send>) -> Pending<'_, ()> {
        Box::pin(async { drop(tokio::task::spawn_blocking(job).await) })
    }

    fn import_schemas(&self) -> Pending<'_, anyhow::Result<SchemaImport>> {
        Box::pin(async {
            let mirror = self.mirror()?;
            let definition = mirror.definition()?;
            let registry = definition.registry.as_ref().context("the mirror's file names no registry")?;
            schemas::import(mirror, registry).await
        })
    }
}

struct Destination<'a> {
    client: &'a Client,
    broker: Option<BrokerId>,
}

impl Transport for Destination<'_> {
    async fn send<R: Request>(&mut self, request: &R, version_max: i16) -> anyhow::Result<R::Response> {
        let result = match self.broker {
            Some(id) => self.client.send_up_to_version(id, request, version_max).await,
            // Only requests to a coordinator limit their version.
            None => self.client.send_to_any(request).await,
        };
        result.map_err(convert)
    }
}

fn convert(error: Error) -> anyhow::Error {
    match error {
        Error::Request(RequestError::UnsupportedVersion { .. }) => {
            Refusal { code: ErrorCode::UNSUPPORTED_VERSION, message: Some(error.to_string()) }.into()
        }
        error => error.into(),
    }
}
