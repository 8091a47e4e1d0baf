//! AlterConfigs and IncrementalAlterConfigs: the broker validates its own resources before the controller
//! decides on the rest.
//!
//! A resource is authorized before it is validated, because a validation error can reveal the broker's
//! configuration (CVE-2026-112375).
//!
//! Source: Kafka `ConfigAdminManager`, `RuntimeLoggerManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_metadata::api_error::{ApiError, code_and_message};
use ottla_metadata::config::{ConfigLayers, validate};
use ottla_metadata::controller::{Controller, Outcome, RequestContext, check_broker_changes};
use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::api::Listener;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::alter_configs_request::{
    AlterConfigsRequest, AlterConfigsResource as LegacyResource,
};
use ottla_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse as LegacyResponse, AlterConfigsResponse,
};
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse as IncrementalResponse, IncrementalAlterConfigsResponse,
};
use ottla_protocol::types::BrokerId;

use super::authorization::ClientAccess;
use crate::config::log_levels::{LevelChange, LogLevels};

/// Operation codes of IncrementalAlterConfigs.
const OPERATIONS: [&str; 4] = ["SET", "DELETE", "APPEND", "SUBTRACT"];
const DELETE: i8 = 1;

/// Returns `true` if this broker responds to an IncrementalAlterConfigs without the controller: the request
/// is about its loggers or about another broker, or it has broker configs that this broker rejects.
pub(super) fn is_for_broker_alone(request: &IncrementalAlterConfigsRequest, local: &Local) -> bool {
    let is_local = |resource: &AlterConfigsResource| {
        resource.resource_type == ConfigResourceType::BrokerLogger.id()
            || check_broker(resource.resource_type, &resource.resource_name, Some(local.node_id)).is_err()
    };

    let mut first = first_of_each();
    let is_rejected = |resource: &AlterConfigsResource| {
        !is_local(resource)
            && first(resource.resource_type, &resource.resource_name)
            && (!local.may_change(resource.resource_type, &resource.resource_name)
                || local.check(resource).is_err())
    };

    (!request.resources.is_empty() && request.resources.iter().all(is_local))
        || request.resources.iter().any(is_rejected)
}

/// Returns `true` if this broker rejects the broker configs of an AlterConfigs, and so responds without the
/// controller.
pub(super) fn is_rejected_by_broker(request: &AlterConfigsRequest, local: &Local) -> bool {
    let mut first = first_of_each();
    request.resources.iter().any(|resource| {
        first(resource.resource_type, &resource.resource_name)
            && (!local.may_change(resource.resource_type, &resource.resource_name)
                || local.check_legacy(resource).is_err())
    })
}

/// Returns a predicate that is `true` the first time it sees a broker resource. Validation is too expensive
/// to repeat for duplicates, which the controller rejects anyway.
fn first_of_each() -> impl FnMut(i8, &str) -> bool {
    let mut seen = BTreeSet::new();
    move |resource_type, name| {
        resource_type == ConfigResourceType::Broker.id() && seen.insert(name.to_owned())
    }
}

/// Decides an AlterConfigs request. The broker checks each resource first, and the controller decides on
/// those that pass. The response has one entry for each resource, in the order of the request.
pub(super) fn alter_configs(
    controller: &Controller,
    local: &Local,
    request: &AlterConfigsRequest,
    context: &RequestContext<'_>,
) -> Outcome<AlterConfigsResponse> {
    let keys =
        request.resources.iter().map(|resource| (resource.resource_type, resource.resource_name.as_str()));
    let repeated = repeated(keys);
    let checked = |resource: &LegacyResource| {
        local.authorize(resource.resource_type, &resource.resource_name)?;
        check_appears_once(&repeated, resource.resource_type, &resource.resource_name)?;
        local.check_legacy(resource)?;
        local.check_is_active()
    };
    let results: Vec<_> = request.resources.iter().map(checked).collect();

    let rest = AlterConfigsRequest {
        resources: kept(&request.resources, &results),
        validate_only: request.validate_only,
    };
    let outcome = controller.alter_configs(&rest, context);

    // The controller responds in the order of `rest`. So each resource that has passed the checks takes the
    // next of its responses.
    let mut decided = outcome.response.responses.into_iter();
    let response = |(resource, checked): (&LegacyResource, Result<(), ApiError>)| {
        let (error_code, error_message) = match checked {
            Ok(()) => decided
                .next()
                .map(|response| (response.error_code, response.error_message))
                .unwrap_or_default(),
            rejected => code_and_message(&rejected),
        };
        let resource_type = resource.resource_type;
        let resource_name = resource.resource_name.clone();
        LegacyResponse { error_code, error_message, resource_type, resource_name }
    };
    let responses = request.resources.iter().zip(results).map(response).collect();

    let response = AlterConfigsResponse { throttle_time_ms: 0, responses };
    Outcome { records: outcome.records, response, atomic: outcome.atomic }
}

/// The node's own state, against which config changes are validated.
pub(super) struct Local {
    pub(super) node_id: BrokerId,
    /// `true` if a client sent the request directly to this broker; `false` if it was forwarded or came on a
    /// controller listener.
    pub(super) is_from_client: bool,
    /// `true` if this node is the active controller.
    pub(super) is_active: bool,
    pub(super) layers: ConfigLayers,
    pub(super) log_levels: Arc<LogLevels>,
    pub(super) access: ClientAccess,
    /// The reason that the host has rejected the TLS settings that the request proposes for this node.
    pub(super) tls_error: Option<String>,
}

impl Local {
    fn authorize(&self, resource_type: i8, name: &str) -> Result<(), ApiError> {
        self.access.authorize_config_change(self.listener(), resource_type, name)
    }

    fn may_change(&self, resource_type: i8, name: &str) -> bool {
        self.access.may_change_configs(self.listener(), resource_type, name)
    }

    fn listener(&self) -> Listener {
        if self.is_from_client { Listener::Broker } else { Listener::Controller }
    }

    /// Checks a broker resource against this broker's own configuration, if a client sent it to this broker.
    fn check(&self, resource: &AlterConfigsResource) -> Result<(), ApiError> {
        if self.validates(resource.resource_type, &resource.resource_name)? {
            check_broker_changes(&self.layers, resource)?;
            self.check_tls(&resource.resource_name)?;
        }
        Ok(())
    }

    /// Like [`Self::check`], for AlterConfigs, whose values replace all values of the resource.
    fn check_legacy(&self, resource: &LegacyResource) -> Result<(), ApiError> {
        if self.validates(resource.resource_type, &resource.resource_name)? {
            validate::broker_update(
                &self.layers,
                &legacy_values(resource),
                !resource.resource_name.is_empty(),
            )?;
            self.check_tls(&resource.resource_name)?;
        }
        Ok(())
    }

    /// Fails with the host's error if it has rejected the TLS settings. Those belong to this node's own
    /// resource, so the cluster default, whose name is empty, is not affected.
    fn check_tls(&self, resource_name: &str) -> Result<(), ApiError> {
        match &self.tls_error {
            Some(reason) if !resource_name.is_empty() => Err(ApiError::invalid_request(reason.clone())),
            _ => Ok(()),
        }
    }

    /// Returns the dynamic configs that `request` proposes for this node, if the change is authorized and
    /// passes all checks that need no file.
    pub(super) fn proposed(&self, request: &IncrementalAlterConfigsRequest) -> Option<validate::Configs> {
        let own = request
            .resources
            .iter()
            .find(|resource| self.may_change_own(resource.resource_type, &resource.resource_name))?;
        check_broker_changes(&self.layers, own).ok()
    }

    /// Like [`Self::proposed`], for AlterConfigs.
    pub(super) fn proposed_legacy(&self, request: &AlterConfigsRequest) -> Option<validate::Configs> {
        let own = request
            .resources
            .iter()
            .find(|resource| self.may_change_own(resource.resource_type, &resource.resource_name))?;
        self.check_legacy(own).ok().map(|()| legacy_values(own))
    }

    /// Returns `true` if the resource is this node, and the principal may change its configs.
    fn may_change_own(&self, resource_type: i8, name: &str) -> bool {
        resource_type == ConfigResourceType::Broker.id()
            && name.parse() == Ok(self.node_id.0)
            && self.may_change(resource_type, name)
    }

    /// Returns `true` if this node must validate the resource: it is the node itself, or a client sent the
    /// cluster default to this broker. Errors: a client sent this broker the configs of another one.
    fn validates(&self, resource_type: i8, name: &str) -> Result<bool, ApiError> {
        check_broker(resource_type, name, self.is_from_client.then_some(self.node_id))?;
        Ok(resource_type == ConfigResourceType::Broker.id()
            && (self.is_from_client || name.parse() == Ok(self.node_id.0)))
    }

    /// Fails unless this node is the active controller. Any other node gets here only if it has rejected a
    /// broker resource. It then does not forward the request, so the other resources must fail too.
    fn check_is_active(&self) -> Result<(), ApiError> {
        if self.is_active {
            return Ok(());
        }
        Err(ApiError::invalid_request(
            "Not altered, because the broker rejected another resource of the request.",
        ))
    }
}

/// Returns the values of an AlterConfigs resource, without the null values, which the controller rejects.
fn legacy_values(resource: &LegacyResource) -> validate::Configs {
    resource
        .configs
        .iter()
        .filter_map(|config| Some((config.name.clone(), config.value.clone()?)))
        .collect_map()
}

/// Decides an IncrementalAlterConfigs request. Logger levels change at once and are not persisted.
pub(super) fn incremental_alter_configs(
    controller: &Controller,
    local: &Local,
    request: &IncrementalAlterConfigsRequest,
    context: &RequestContext<'_>,
) -> Outcome<IncrementalAlterConfigsResponse> {
    let keys =
        request.resources.iter().map(|resource| (resource.resource_type, resource.resource_name.as_str()));
    let repeated = repeated(keys);

    // The broker checks each resource first, and changes logger levels itself.
    let checked = |resource: &AlterConfigsResource| {
        let kind = resource.resource_type;
        let name = resource.resource_name.as_str();
        if let Err(error) =
            local.authorize(kind, name).and_then(|()| check_appears_once(&repeated, kind, name))
        {
            return Preprocessed::Done(Err(error));
        }

        if kind == ConfigResourceType::BrokerLogger.id() {
            return Preprocessed::Done(alter_loggers(local, resource, request.validate_only));
        }

        match local.check(resource).and_then(|()| local.check_is_active()) {
            Ok(()) => Preprocessed::ForController,
            Err(error) => Preprocessed::Done(Err(error)),
        }
    };
    let results: Vec<_> = request.resources.iter().map(checked).collect();

    let others = request.resources.iter().zip(&results);
    let others = others.filter(|(_, checked)| matches!(checked, Preprocessed::ForController));
    let rest = IncrementalAlterConfigsRequest {
        resources: others.map(|(resource, _)| resource.clone()).collect(),
        validate_only: request.validate_only,
    };
    let outcome = controller.incremental_alter_configs(&rest, context);

    // The controller responds in the order of `rest`. So each resource that was left to it takes the next of
    // its responses.
    let mut decided = outcome.response.responses.into_iter();
    let response = |(resource, checked): (&AlterConfigsResource, Preprocessed)| {
        let (error_code, error_message) = match checked {
            Preprocessed::ForController => decided
                .next()
                .map(|response| (response.error_code, response.error_message))
                .unwrap_or_default(),
            Preprocessed::Done(result) => code_and_message(&result),
        };
        let resource_type = resource.resource_type;
        let resource_name = resource.resource_name.clone();
        IncrementalResponse { error_code, error_message, resource_type, resource_name }
    };
    let responses = request.resources.iter().zip(results).map(response).collect();

    let response = IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses };
    Outcome { records: outcome.records, response, atomic: outcome.atomic }
}

/// The result of the broker's preprocessing of a resource.
enum Preprocessed {
    /// The controller decides on the resource.
    ForController,
    /// The broker has handled or rejected the resource.
    Done(Result<(), ApiError>),
}

/// Returns the number of occurrences of each pair of resource type and name.
fn repeated<'a>(keys: impl Iterator<Item = (i8, &'a str)>) -> BTreeMap<(i8, &'a str), usize> {
    let mut counts = BTreeMap::new();
    for key in keys {
        *counts.entry(key).or_default() += 1;
    }
    counts
}

fn check_appears_once(
    counts: &BTreeMap<(i8, &str), usize>,
    resource_type: i8,
    name: &str,
) -> Result<(), ApiError> {
    if counts.get(&(resource_type, name)).is_some_and(|count| *count > 1) {
        return Err(ApiError::invalid_request("Each resource must appear at most once."));
    }
    Ok(())
}

/// Returns the resources whose result is `Ok`.
fn kept<T: Clone>(resources: &[T], results: &[Result<(), ApiError>]) -> Vec<T> {
    let kept = resources.iter().zip(results).filter(|(_, checked)| checked.is_ok());
    kept.map(|(resource, _)| resource.clone()).collect()
}

/// Checks the name of a broker resource. A broker (`node_id` is `Some`) accepts only its own id and the
/// cluster default; the controller accepts any id.
fn check_broker(resource_type: i8, name: &str, node_id: Option<BrokerId>) -> Result<(), ApiError> {
    if resource_type != ConfigResourceType::Broker.id() || name.is_empty() {
        return Ok(());
    }

    let id: i32 = name
        .parse()
        .map_err(|_| ApiError::invalid_request(format!("Node id must be an integer, but it is: {name}")))?;
    if let Some(expected) = node_id
        && expected.0 != id
    {
        let reason = format!("Unexpected broker id, expected {expected}, but received {name}");
        return Err(ApiError::invalid_request(reason));
    }
    Ok(())
}

/// Changes the logger levels of one resource atomically.
fn alter_loggers(
    local: &Local,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let counts = repeated(resource.configs.iter().map(|config| (0, config.name.as_str())));
    if counts.values().any(|count| *count > 1) {
        return Err(ApiError::invalid_request("Error due to duplicate config keys"));
    }

    let nulls =
        resource.configs.iter().filter(|config| config.config_operation != DELETE && config.value.is_none());
    let nulls: Vec<_> = nulls.map(|config| config.name.as_str()).collect();
    if !nulls.is_empty() {
        let reason = format!("Null value not supported for : {}", nulls.join(", "));
        return Err(ApiError::invalid_request(reason));
    }

    // Logger levels are not in the metadata, so only the named node itself can change them.
    let name = &resource.resource_name;
    let expected = local.node_id;
    let id: i32 = name
        .parse()
        .map_err(|_| ApiError::invalid_request(format!("Node id must be an integer, but it is: {name}")))?;
    if id != expected.0 {
        let reason = format!("Unexpected node id. Expected {expected}, but received {id}");
        return Err(ApiError::invalid_request(reason));
    }

    // All changes are checked before the first is made, so that an invalid one changes nothing.
    let mut changes = Vec::new();
    for config in &resource.configs {
        let logger = config.name.as_str();
        let change = level_change(config)?;
        local.log_levels.check(logger, change)?;
        changes.push((logger, change));
    }

    if !validate_only {
        for (logger, change) in changes {
            local.log_levels.change(logger, change);
            tracing::warn!(logger, ?change, "logger level changed");
        }
    }
    Ok(())
}

fn level_change(config: &AlterableConfig) -> Result<LevelChange<'_>, ApiError> {
    let operation = usize::try_from(config.config_operation).ok().and_then(|code| OPERATIONS.get(code));
    match operation {
        Some(&"SET") => Ok(LevelChange::Set(config.value.as_deref().unwrap_or_default())),
        Some(&"DELETE") => Ok(LevelChange::Delete),
        Some(operation) => Err(ApiError::invalid_request(format!(
            "{operation} operation is not allowed for the BROKER_LOGGER resource"
        ))),
        None => Err(ApiError::invalid_request(format!(
            "Unknown operation type {} is not allowed for the BROKER_LOGGER resource",
            config.config_operation
        ))),
    }
}
