//! Admin operations on the configs of topics, brokers, groups and client metrics.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::Request;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::messages::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
use ottla_protocol::types::{BrokerId, CONFIRMED_DELETION};

use super::Admin;
use crate::BoxFuture;
use crate::connection::Connection;
use crate::error::{ApiError, Error};

/// A resource that has configs. Source: Kafka `ConfigResource.Type`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResource {
    /// One topic.
    Topic(String),
    /// One broker.
    Broker(BrokerId),
    /// The default for all brokers.
    BrokerDefault,
    /// The log levels of one broker.
    BrokerLogger(BrokerId),
    /// One client metrics subscription.
    ClientMetrics(String),
    /// One group.
    Group(String),
}

impl ConfigResource {
    fn wire_type(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) | Self::BrokerDefault => 4,
            Self::BrokerLogger(_) => 8,
            Self::ClientMetrics(_) => 16,
            Self::Group(_) => 32,
        }
    }

    fn wire_name(&self) -> String {
        match self {
            Self::Topic(name) | Self::ClientMetrics(name) | Self::Group(name) => name.clone(),
            Self::Broker(id) | Self::BrokerLogger(id) => id.to_string(),
            Self::BrokerDefault => String::new(),
        }
    }

    /// Returns the broker that must receive requests for this resource, or `None` if any broker can.
    fn broker(&self) -> Option<BrokerId> {
        match self {
            Self::Broker(id) | Self::BrokerLogger(id) => Some(*id),
            _ => None,
        }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic `{name}`"),
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::BrokerDefault => f.write_str("all brokers"),
            Self::BrokerLogger(id) => write!(f, "loggers of broker {id}"),
            Self::ClientMetrics(name) => write!(f, "client metrics `{name}`"),
            Self::Group(name) => write!(f, "group `{name}`"),
        }
    }
}

/// The origin of a config value. Source: Kafka `DescribeConfigsResponse.ConfigSource`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic,
    /// Set dynamically on one broker.
    DynamicBroker,
    /// Set dynamically as the cluster-wide default.
    DynamicBrokerDefault,
    /// Set in the broker's config file or on its command line.
    StaticBroker,
    /// Kafka's default.
    Default,
    /// A dynamically set log level.
    DynamicBrokerLogger,
    /// Set on the client metrics subscription.
    ClientMetrics,
    /// Set on the group.
    Group,
    /// A source unknown to this client.
    Unknown,
}

impl From<i8> for ConfigSource {
    fn from(source: i8) -> Self {
        match source {
            1 => Self::Topic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicBrokerDefault,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::DynamicBrokerLogger,
            7 => Self::ClientMetrics,
            8 => Self::Group,
            _ => Self::Unknown,
        }
    }
}

impl ConfigSource {
    /// Returns Kafka's name for the source.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "DYNAMIC_TOPIC_CONFIG",
            Self::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
            Self::DynamicBrokerDefault => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            Self::StaticBroker => "STATIC_BROKER_CONFIG",
            Self::Default => "DEFAULT_CONFIG",
            Self::DynamicBrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
            Self::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
            Self::Group => "DYNAMIC_GROUP_CONFIG",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// One config with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Key, such as `retention.ms`.
    pub name: String,
    /// The value, or `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// The origin of the value.
    pub source: ConfigSource,
    /// Whether the config cannot be updated dynamically.
    pub is_read_only: bool,
    /// Whether the value is sensitive.
    pub is_sensitive: bool,
    /// The config's documentation, if the broker returned it.
    pub documentation: Option<String>,
    /// The values that apply in turn if the ones before them are deleted, starting with the current one.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The value of a config at one level. Source: KIP-226.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key at that level, such as `log.retention.ms`.
    pub name: String,
    /// `None` if the value is null or sensitive.
    pub value: Option<String>,
    /// The level at which the value is set, such as the topic or the broker.
    pub source: ConfigSource,
}

impl ConfigEntry {
    /// Returns `true` if the value was set dynamically, so it is neither a default nor a static broker
    /// config.
    #[must_use]
    pub fn is_override(&self) -> bool {
        !matches!(self.source, ConfigSource::Default | ConfigSource::StaticBroker | ConfigSource::Unknown)
    }
}

/// An incremental change to one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets `name` to `value`.
    Set {
        /// The config's key, such as `retention.ms`.
        name: String,
        /// New value.
        value: String,
    },
    /// Reverts `name` to its default.
    Delete {
        /// The config's key, such as `retention.ms`.
        name: String,
    },
    /// Appends elements to a list config.
    Append {
        /// The key of a list config, such as `cleanup.policy`.
        name: String,
        /// Comma-separated elements.
        value: String,
    },
    /// Removes elements from a list config.
    Subtract {
        /// The key of a list config, such as `cleanup.policy`.
        name: String,
        /// Comma-separated elements.
        value: String,
    },
}

impl ConfigChange {
    /// Returns the key.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Set { name, .. }
        | Self::Delete { name }
        | Self::Append { name, .. }
        | Self::Subtract { name, .. }) = self;
        name
    }

    /// Returns a change that sets `name` to `value`.
    pub fn set(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self::Set { name: name.into(), value: value.into() }
    }

    /// Returns a change that reverts `name` to its default.
    pub fn delete(name: impl Into<String>) -> Self {
        Self::Delete { name: name.into() }
    }

    fn to_request(&self) -> AlterableConfig {
        let (config_operation, name, value) = match self {
            Self::Set { name, value } => (0, name, value.as_str()),
            Self::Delete { name } => (1, name, CONFIRMED_DELETION),
            Self::Append { name, value } => (2, name, value.as_str()),
            Self::Subtract { name, value } => (3, name, value.as_str()),
        };
        AlterableConfig { name: name.clone(), config_operation, value: Some(value.to_owned()) }
    }
}

/// The configs that a description includes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listing {
    Settings,
    WithState,
}

impl Admin {
    /// Returns all configs of `resource`, in the broker's order.
    pub fn describe_configs<'a>(
        &'a self,
        resource: &'a ConfigResource,
    ) -> BoxFuture<'a, Result<Vec<ConfigEntry>, Error>> {
        self.describe_listed(resource, Listing::WithState)
    }

    /// Like [`Admin::describe_configs`], but without the configs that hold Ottla's state. Kafka's clients get
    /// the same list.
    pub fn describe_settings<'a>(
        &'a self,
        resource: &'a ConfigResource,
    ) -> BoxFuture<'a, Result<Vec<ConfigEntry>, Error>> {
        self.describe_listed(resource, Listing::Settings)
    }

    fn describe_listed<'a>(
        &'a self,
        resource: &'a ConfigResource,
        listing: Listing,
    ) -> BoxFuture<'a, Result<Vec<ConfigEntry>, Error>> {
        Box::pin(async move {
            let request = DescribeConfigsRequest {
                resources: vec![DescribeConfigsResource {
                    resource_type: resource.wire_type(),
                    resource_name: resource.wire_name(),
                    configuration_keys: None,
                }],
                include_documentation: true,
                include_synonyms: true,
                ottla_include_state: listing == Listing::WithState,
            };

            let what = || format!("describe the configs of {resource}");
            self.client
                .retry(&what(), || async {
                    let response = self.send_for(resource, &request).await?;
                    let result = response.results.into_iter().next().ok_or(Error::MissingResult)?;
                    ApiError::check(result.error_code, result.error_message)
                        .map_err(|error| Error::api(what(), error))?;
                    Ok(result.configs.into_iter().map(entry).collect())
                })
                .await
        })
    }

    /// Returns the effective value of `key` for each of `topics`, with one request. Omits the topics that do
    /// not exist, or whose configs the client may not describe.
    pub fn describe_topic_config<'a>(
        &'a self,
        topics: &'a [&'a str],
        key: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, Error>> {
        self.describe_topic_config_from(topics, key, |_| true)
    }

    /// Like [`Admin::describe_topic_config`], but omits the topics whose value has a source that `accepts`
    /// rejects.
    pub fn describe_topic_config_from<'a>(
        &'a self,
        topics: &'a [&'a str],
        key: &'a str,
        accepts: fn(ConfigSource) -> bool,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, Error>> {
        Box::pin(async move {
            let resource = |&topic: &&str| DescribeConfigsResource {
                resource_type: ConfigResource::Topic(String::new()).wire_type(),
                resource_name: topic.to_owned(),
                configuration_keys: Some(vec![key.to_owned()]),
            };
            let request = DescribeConfigsRequest {
                resources: topics.iter().map(resource).collect(),
                ..Default::default()
            };

            let results = self.client.send_to_any(&request).await?.results.into_iter();
            let values = results.filter_map(|result| {
                let config = result.configs.into_iter().next()?;
                let is_accepted = accepts(ConfigSource::from(config.config_source));
                is_accepted.then_some((result.resource_name, config.value?))
            });
            Ok(values.collect_map())
        })
    }

    /// Applies `changes` to `resource` atomically. Other configs keep their values.
    pub fn alter_configs<'a>(
        &'a self,
        resource: &'a ConfigResource,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.send_alter_request(resource, &alter_request(resource, changes)).await })
    }

    /// Returns the result that [`Admin::alter_configs`] would return, without changing anything.
    pub fn validate_configs<'a>(
        &'a self,
        resource: &'a ConfigResource,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let request =
                IncrementalAlterConfigsRequest { validate_only: true, ..alter_request(resource, changes) };
            self.send_alter_request(resource, &request).await
        })
    }

    async fn send_alter_request(
        &self,
        resource: &ConfigResource,
        request: &IncrementalAlterConfigsRequest,
    ) -> Result<(), Error> {
        let what = format!("alter the configs of {resource}");
        self.client
            .retry(&what, || async { check_alter_response(&what, self.send_for(resource, request).await?) })
            .await
    }

    /// Like [`Admin::alter_configs`], but for a broker that is down. Sends the request once, directly to the
    /// active controller's listener (KIP-919).
    pub fn alter_configs_at_controller<'a>(
        &'a self,
        resource: &'a ConfigResource,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let address = self.describe_quorum().await?.leader_address.ok_or(Error::MissingResult)?;
            let connection = Connection::connect(&address, self.client.options().connection.clone()).await?;
            let response = connection.send(&alter_request(resource, changes)).await?;
            check_alter_response(&format!("alter the configs of {resource}"), response)
        })
    }

    /// Sends `request` to the broker that `resource` names, or to any broker if it names none.
    async fn send_for<R: Request>(
        &self,
        resource: &ConfigResource,
        request: &R,
    ) -> Result<R::Response, Error> {
        match resource.broker() {
            Some(id) => self.client.send_to(id, request).await,
            None => self.client.send_to_any(request).await,
        }
    }
}

fn alter_request(resource: &ConfigResource, changes: &[ConfigChange]) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: resource.wire_type(),
            resource_name: resource.wire_name(),
            configs: changes.iter().map(ConfigChange::to_request).collect(),
        }],
        ..Default::default()
    }
}

fn check_alter_response(what: &str, response: IncrementalAlterConfigsResponse) -> Result<(), Error> {
    let result = response.responses.into_iter().next().ok_or(Error::MissingResult)?;
    ApiError::check(result.error_code, result.error_message).map_err(|error| Error::api(what, error))
}

fn entry(config: DescribeConfigsResourceResult) -> ConfigEntry {
    ConfigEntry {
        name: config.name,
        value: config.value,
        source: config.config_source.into(),
        is_read_only: config.read_only,
        is_sensitive: config.is_sensitive,
        documentation: config.documentation,
        synonyms: (config.synonyms.into_iter())
            .map(|synonym| ConfigSynonym {
                name: synonym.name,
                value: synonym.value,
                source: synonym.source.into(),
            })
            .collect(),
    }
}
