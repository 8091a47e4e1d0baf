//! The authorization of config changes that make records flow, and their stored user (docs/decisions/0069).

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::configs::{NewValues, VALUE_LENGTH_MAX};
use super::{Controller, TopicAccess};
use crate::api_error::ApiError;
use crate::config::flows::{FLOW_CONFIGS, FLOW_USER, FlowConfig, FlowUser, MissingRight};
use crate::config::queues::topic_names;
use crate::config::{describe, validate};
use crate::image::{ConfigMap, ConfigResource};

impl Controller {
    /// Authorizes each flow that `values` start or extend, and adds the change of its stored user to them.
    /// Ending a flow needs no right on its topics.
    ///
    /// Errors: an authorization error that names the missing right, or an invalid change of the stored user.
    pub(super) fn authorize_flows(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: &mut NewValues,
        access: &dyn TopicAccess,
    ) -> Result<(), ApiError> {
        for config in FLOW_CONFIGS.iter().filter(|config| config.kind == resource.kind) {
            let change = FlowChange { config, existing, values };

            if let Some(key) = change.set_key() {
                for name in change.names_to_authorize() {
                    let flow = (config.flow)(&resource.name, name);
                    let result = flow.authorize(&self.latest.configs, &|operation, resource_type, name| {
                        access.is_allowed(operation, resource_type, name)
                    });
                    result.map_err(|missing| denial(key, missing))?;
                }
            }

            if config.has_user {
                let user = change.next_user(access)?;
                if user.as_deref() != change.old_value(FLOW_USER) {
                    values.insert(FLOW_USER.to_owned(), user);
                }
            }
        }
        Ok(())
    }
}

/// A change of a resource's configs, as far as it concerns one row of [`FLOW_CONFIGS`].
struct FlowChange<'a> {
    config: &'a FlowConfig,
    existing: &'a ConfigMap,
    values: &'a NewValues,
}

impl FlowChange<'_> {
    fn old_value(&self, key: &str) -> Option<&str> {
        self.existing.get(key).map(|value| &**value)
    }

    /// Returns the value that names the other end after the change, or `None` if there is no flow then.
    fn other_end(&self) -> Option<&str> {
        let value = match self.values.get(self.config.key) {
            Some(new) => new.as_deref(),
            None => self.old_value(self.config.key),
        };
        value.map(str::trim).filter(|value| !value.is_empty())
    }

    /// Returns the key with which the change starts the flow, or else one with which it extends the flow.
    fn set_key(&self) -> Option<&'static str> {
        let mut keys = std::iter::once(self.config.key).chain(self.config.extending_keys.iter().copied());
        keys.find(|key| matches!(self.values.get(*key), Some(Some(_))))
    }

    fn names_to_authorize(&self) -> Vec<&str> {
        let Some(value) = self.other_end() else { return Vec::new() };
        if !validate::is_list(describe::def_of(self.config.kind, self.config.key)) {
            return vec![value];
        }

        // The earlier names of a list may belong to other users.
        let old_names = topic_names(self.old_value(self.config.key).unwrap_or_default()).collect_set();
        topic_names(value).filter(|name| !old_names.contains(name)).collect()
    }

    /// Returns the value of [`FLOW_USER`] after the change. Errors: the change may not store that user.
    fn next_user(&self, access: &dyn TopicAccess) -> Result<Option<String>, ApiError> {
        if let Some(requested) = self.values.get(FLOW_USER) {
            self.check_requested_user(requested.as_deref(), access)?;
            return Ok(requested.clone());
        }
        if self.other_end().is_none() {
            return Ok(None);
        }

        // A user who extends a flow must not do so with the rights of the stored user, and so replaces that
        // user. A super user does not: its rights would then serve a target that a tenant has chosen.
        let is_replaced = self.set_key().is_some_and(|key| key == self.config.key || !access.is_super_user());
        if !is_replaced {
            return Ok(self.old_value(FLOW_USER).map(str::to_owned));
        }

        let user = access.flow_user().map(|user| user.to_string());
        if user.as_ref().is_some_and(|user| user.len() > VALUE_LENGTH_MAX) {
            return Err(ApiError::invalid_config(format!("The user's name is too long for {FLOW_USER}.")));
        }
        Ok(user)
    }

    /// Checks an explicit change of [`FLOW_USER`], such as that of a restore.
    fn check_requested_user(&self, user: Option<&str>, access: &dyn TopicAccess) -> Result<(), ApiError> {
        let key = self.config.key;
        if !access.is_super_user() {
            let reason =
                format!("Only a super user may change {FLOW_USER}. To become that user, set {key} again.");
            return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, reason));
        }

        let Some(user) = user else { return Ok(()) };
        if self.other_end().is_none() {
            return Err(ApiError::invalid_config(format!("{FLOW_USER} applies only with {key}.")));
        }
        if FlowUser::parse(user).is_none() {
            return Err(ApiError::invalid_config(format!(
                "{FLOW_USER} must be `User:NAME from IP_ADDRESS`."
            )));
        }
        Ok(())
    }
}

fn denial(key: &str, missing: MissingRight<'_>) -> ApiError {
    let code = match missing {
        MissingRight::AlterCluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        _ => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    };
    ApiError::new(code, format!("To set {key}, the user must be allowed to {missing}."))
}
