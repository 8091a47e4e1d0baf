//! Validation of config changes that affect TLS listeners. Only the host can read key stores, so the request
//! goes to the host and continues when the result returns.
//!
//! The result reveals whether a file exists, so a request is authorized before it goes there.
//!
//! Source: KIP-226; Kafka `SslFactory.validateReconfiguration`.

use std::sync::Arc;

use ottla_metadata::config::{BrokerConfig, ConfigLayers, support, validate};
use ottla_metadata::image::{ConfigMap, SecurityProtocol};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::alter_configs_request::AlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::wire::Reader;

use crate::message::NodeRequest;
use crate::node::messages::TlsChange;
use crate::node::{Node, NodeEffect, NodeFailure};

/// Maximum number of requests that wait for the host. One validation may take a second.
const PENDING_MAX: usize = 16;

/// The state of the validations of one node.
#[derive(Debug, Default)]
pub(in crate::node) struct TlsValidations {
    /// Number of requests whose result has not returned yet.
    pending_count: usize,
    /// The host's result for the request that is being handled.
    pub(super) result: Option<Result<(), String>>,
}

impl Node {
    /// Returns the change that the host must validate before `request` is handled, if any.
    pub(super) fn tls_change(&mut self, request: &NodeRequest, is_from_client: bool) -> Option<TlsChange> {
        // A request that already has a result is being handled for the second time.
        let api = request.context.api_key;
        if !matches!(api, ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs)
            || self.tls_validations.result.is_some()
        {
            return None;
        }

        let local = self.local_configs(request, is_from_client);
        let mut reader = Reader::new(&request.body);
        let version = request.context.api_version;
        let (configs, mut keys): (_, Vec<_>) = if api == ApiKey::AlterConfigs {
            let request = AlterConfigsRequest::decode(&mut reader, version).ok()?;
            let named = request
                .resources
                .iter()
                .flat_map(|resource| &resource.configs)
                .map(|config| config.name.clone());
            (local.proposed_legacy(&request)?, named.collect())
        } else {
            let request = IncrementalAlterConfigsRequest::decode(&mut reader, version).ok()?;
            let named = request
                .resources
                .iter()
                .flat_map(|resource| &resource.configs)
                .map(|config| config.name.clone());
            (local.proposed(&request)?, named.collect())
        };
        keys.retain(|key| key.contains("ssl."));

        // A request that names an `ssl.*` key is validated even if no value changes. Setting the location of
        // a key store again announces that its file was renewed.
        let layers = local.layers.with_dynamic(to_map(configs), true);
        let is_changed = !tls_configs(layers.broker()).eq(tls_configs(local.layers.broker()));
        ((is_changed || !keys.is_empty()) && uses_tls(&layers)).then_some(TlsChange { layers, keys })
    }

    /// Passes `request` to the host, or rejects its change if too many requests are waiting.
    pub(super) fn validate_tls(
        &mut self,
        request: NodeRequest,
        change: TlsChange,
    ) -> Result<(), NodeFailure> {
        // A rejected request is counted too, because `on_tls_validated` subtracts it again.
        self.tls_validations.pending_count += 1;
        if self.tls_validations.pending_count > PENDING_MAX {
            let reason = "Too many TLS configuration changes are in progress; try again.";
            return self.on_tls_validated(request, Err(reason.to_owned()));
        }

        self.effects
            .push_back(NodeEffect::ValidateTls { request: Box::new(request), change: Box::new(change) });
        Ok(())
    }

    /// Handles `request` from the start, because the node's role and configs may have changed meanwhile.
    pub(in crate::node) fn on_tls_validated(
        &mut self,
        request: NodeRequest,
        result: Result<(), String>,
    ) -> Result<(), NodeFailure> {
        debug_assert!(self.tls_validations.pending_count > 0, "a TLS validation ended that had not begun");
        self.tls_validations.pending_count -= 1;

        self.tls_validations.result = Some(result);
        let handled = self.request(request);
        self.tls_validations.result = None;
        handled
    }
}

fn to_map(configs: validate::Configs) -> ConfigMap {
    configs.into_iter().map(|(key, value)| (Arc::from(key), Arc::from(value))).collect()
}

/// Returns the entries that select the TLS listeners or their settings.
fn tls_configs(configs: &ConfigMap) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
    configs.iter().filter(|(key, _)| {
        key.contains("ssl.") || matches!(&***key, "listeners" | "listener.security.protocol.map")
    })
}

/// Returns `true` if a listener that the node binds or connects to uses TLS.
fn uses_tls(layers: &ConfigLayers) -> bool {
    let (Ok(config), Ok(protocols)) = (BrokerConfig::resolve(layers), support::listener_protocols(layers))
    else {
        return false;
    };

    let bound = config.node.listeners.iter().map(|listener| &listener.name);
    let mut used = bound.chain(&config.node.controller_listener_names).filter_map(|name| protocols.get(name));
    used.any(|protocol| matches!(*protocol, SecurityProtocol::SSL | SecurityProtocol::SASL_SSL))
}
