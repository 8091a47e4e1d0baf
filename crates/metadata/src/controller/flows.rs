//! The authorization of config changes that make records flow, and their stored user
//! (docs/design/security.md#flows).

use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;

use super::configs::{NewValues, VALUE_LENGTH_MAX};
use super::{Controller, TopicAccess};
use crate::api_error::ApiError;
use crate::config::flows::{
    FLOW_CONFIGS, FLOW_USER, FlowConfig, FlowUser, MissingRight, NO_FLOW_USER, UNSET_FLOW_USER,
};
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
        let configs = FLOW_CONFIGS.iter().filter(|config| config.kind == resource.kind);
        let changes: Vec<_> = configs.map(|config| FlowChange { config, existing, values }).collect();

        for change in &changes {
            if let Some(key) = change.key_to_authorize() {
                for name in change.names_to_authorize() {
                    let flow = (change.config.flow)(&resource.name, name);
                    let result = flow.authorize(&self.latest.configs, &|operation, resource_type, name| {
                        access.is_allowed(operation, resource_type, name)
                    });
                    result.map_err(|missing| denial(key, missing))?;
                }
            }
        }

        // The user belongs to the flow that the resource has after the change. If it has none, `next_user`
        // returns no user for any of the rows, so the first row serves to remove the stored one.
        let with_user = || changes.iter().filter(|change| change.config.has_user);
        let Some(change) = with_user().find(|change| change.other_end().is_some()).or(with_user().next())
        else {
            return Ok(());
        };

        let user = change.next_user(access)?;
        if user.as_deref() == change.old_value(FLOW_USER) {
            values.remove(FLOW_USER);
        } else {
            values.insert(FLOW_USER.to_owned(), user);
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
        value.map(str::trim).filter(|value| self.config.is_on(value))
    }

    /// Returns `true` if the change names another end, or the same one for a flow that has no user yet.
    fn starts_flow(&self) -> bool {
        let is_set = matches!(self.values.get(self.config.key), Some(Some(_)));
        let is_same = self.other_end() == self.old_value(self.config.key).map(str::trim);
        let has_user = self.old_value(FLOW_USER).and_then(FlowUser::parse).is_some();
        is_set && !(is_same && has_user)
    }

    /// Returns the key with which the change starts the flow, extends it, or names another user for it.
    fn key_to_authorize(&self) -> Option<&str> {
        if self.starts_flow() {
            return Some(self.config.key);
        }

        self.values.iter().find_map(|(key, value)| {
            let value = value.as_deref()?;
            let is_new_user = self.config.has_user && key == FLOW_USER && self.old_value(key) != Some(value);
            (is_new_user || (self.config.is_extended_by)(key, value)).then_some(key.as_str())
        })
    }

    /// Returns the other ends whose rights must be checked: the only one, or those that the change adds to a
    /// list.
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
        let key = self.config.key;
        let old = self.old_value(FLOW_USER);

        // `None` if the change leaves the user alone, and `Some(None)` if it deletes the user. An empty value
        // is the default, and so the same as a deletion.
        let requested =
            self.values.get(FLOW_USER).map(|user| user.as_deref().filter(|user| !user.is_empty()));

        if self.other_end().is_none() {
            if requested.flatten().is_some_and(|user| Some(user) != old) {
                return Err(ApiError::invalid_config(format!("{FLOW_USER} applies only with {key}.")));
            }
            return Ok(None);
        }

        // A mirror passes on the user that the flow has at the source. The node itself never becomes one.
        if access.is_mirror_service() {
            return requested.unwrap_or(old).map_or(Ok(None), user_named_by_super_user);
        }

        match requested {
            Some(Some(user)) if access.is_super_user() => user_named_by_super_user(user),
            Some(Some(user)) if Some(user) != old => user_named_by_tenant(user, access),
            // Tools delete the keys that they do not know, which would stop the flow.
            Some(None) if old.is_some() => Err(ApiError::new(
                ErrorCode::POLICY_VIOLATION,
                format!(
                    "{FLOW_USER} is deleted together with {key}. A super user may set it to another user, \
                     or to `{NO_FLOW_USER}` for the rights of the nodes."
                ),
            )),
            _ if self.starts_flow() => sender(access),
            // A user who extends a flow must not do so with the rights of the stored user, and so replaces
            // that user. A super user does not: its rights would then serve a target that a tenant has
            // chosen.
            _ if self.key_to_authorize().is_some() && !access.is_super_user() => sender(access),
            _ => Ok(old.map(str::to_owned)),
        }
    }
}

/// Returns the sender of the change as a value of [`FLOW_USER`], or `None` if no ACLs apply to it.
fn sender(access: &dyn TopicAccess) -> Result<Option<String>, ApiError> {
    let user = access.flow_user().map(|user| user.to_string());
    if user.as_ref().is_some_and(|user| user.len() > VALUE_LENGTH_MAX) {
        return Err(ApiError::invalid_config(format!("The user's name is too long for {FLOW_USER}.")));
    }
    Ok(user)
}

/// Returns the value to store for a `user` that a super user has named. It may name any user, choose the
/// rights of the nodes, or leave the choice open, as a restore does.
fn user_named_by_super_user(user: &str) -> Result<Option<String>, ApiError> {
    if user == UNSET_FLOW_USER {
        return Ok(None);
    }
    if user != NO_FLOW_USER && FlowUser::parse(user).is_none() {
        let reason = format!(
            "{FLOW_USER} must be `User:NAME from IP_ADDRESS`, `{NO_FLOW_USER}` or `{UNSET_FLOW_USER}`."
        );
        return Err(ApiError::invalid_config(reason));
    }
    Ok(Some(user.to_owned()))
}

/// Returns the value to store for a `user` that any other sender has named. It may name only itself.
fn user_named_by_tenant(user: &str, access: &dyn TopicAccess) -> Result<Option<String>, ApiError> {
    let own = sender(access)?.unwrap_or_default();
    if user != own {
        let reason = format!("Only a super user may set {FLOW_USER} to another value than `{own:.500}`.");
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, reason));
    }
    Ok(Some(own))
}

fn denial(key: &str, missing: MissingRight<'_>) -> ApiError {
    let code = match missing {
        MissingRight::AlterCluster => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        _ => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    };
    ApiError::new(code, format!("To set {key}, the user must be allowed to {missing}."))
}
