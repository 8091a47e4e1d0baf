//! The import of a broker's own passwords, if the claimant has another `password.encoder.secret`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use ottla_broker::node::{JoiningNode, claim};
use ottla_client::{Address, Connection, ConnectionOptions};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::ConfigResourceType;
use ottla_migration::node_state::NodeState;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::random::Random;
use ottla_protocol::types::{BrokerId, DirectoryId};

use crate::inter_broker::join::LocalNode;
use crate::seed::random_seed;

/// Timeout of the attempt on one controller. A starting node has bound its port, but does not respond.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The `ConfigOperation` SET.
const SET: i8 = 0;

/// The passwords of a broker whose directories are converted.
pub(super) struct Request<'a> {
    pub(super) state: &'a NodeState,
    /// The ids of the node's directories.
    pub(super) directories: Vec<DirectoryId>,
    /// The decrypted passwords by key.
    pub(super) passwords: &'a BTreeMap<String, String>,
}

impl Request<'_> {
    /// Sets the passwords as dynamic configs on the active one of `controllers`. Returns the reason for
    /// another attempt, or `None` once they are committed.
    ///
    /// Errors: the controller rejects the configs.
    pub(super) async fn send(
        &self,
        controllers: &[String],
        config: &BrokerConfig,
        local: &LocalNode<'_>,
    ) -> anyhow::Result<Option<String>> {
        let options = local.security.connection_options(&config.node.controller_listener_names[0]);

        let mut failures = Vec::new();
        for controller in controllers {
            let attempt =
                tokio::time::timeout(ATTEMPT_TIMEOUT, self.attempt(controller, options.clone(), local));
            let failure = match attempt.await {
                Ok(Ok(ErrorCode::NONE)) => return Ok(None),
                Ok(Ok(
                    code @ (ErrorCode::INVALID_CONFIG
                    | ErrorCode::INVALID_REQUEST
                    | ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
                )) => bail!(
                    "the controller at {controller} rejected the passwords in /config/brokers/{} with \
                     {code}: move them to server.properties, and delete them from that znode",
                    self.state.node_id
                ),
                Ok(Ok(code)) => code.to_string(),
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => "no response".to_owned(),
            };
            failures.push(format!("{controller}: {failure}"));
        }

        Ok(Some(format!("no active controller accepts this broker's passwords ({})", failures.join("; "))))
    }

    /// Registers the broker with `controller`, and sets the passwords. Returns the first error code.
    async fn attempt(
        &self,
        controller: &str,
        options: ConnectionOptions,
        local: &LocalNode<'_>,
    ) -> anyhow::Result<ErrorCode> {
        let connection = Connection::connect(&controller.parse::<Address>()?, options).await?;

        // The controller accepts configs only for a registered broker. It stays fenced.
        let registration = claim(&JoiningNode {
            cluster_id: &self.state.cluster_id,
            node_id: BrokerId(self.state.node_id),
            incarnation: Random::new(random_seed()?).uuid(),
            directories: self.directories.clone(),
            listeners: &local.listeners,
        });
        let mut code = connection.send(&registration).await?.error_code;

        if ErrorCode::from(code) == ErrorCode::NONE {
            let config = |(name, value): (&String, &String)| AlterableConfig {
                name: name.clone(),
                config_operation: SET,
                value: Some(value.clone()),
            };
            let resources = vec![AlterConfigsResource {
                resource_type: ConfigResourceType::Broker.id(),
                resource_name: self.state.node_id.to_string(),
                configs: self.passwords.iter().map(config).collect(),
            }];
            let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
            let responses = connection.send(&request).await?.responses;
            code = responses
                .first()
                .map_or(ErrorCode::UNKNOWN_SERVER_ERROR.into(), |response| response.error_code);
        }

        connection.close().await;
        Ok(ErrorCode::from(code))
    }
}
