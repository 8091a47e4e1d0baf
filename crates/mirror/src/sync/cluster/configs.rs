//! Requests for the configs of topics and groups.

use std::collections::BTreeMap;

use ottla_metadata::image::ConfigResourceType;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use ottla_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::{Cluster, To, check};

/// Maximum number of resources in one request.
const RESOURCES_MAX: usize = 100;
/// Maximum size in bytes of the configs that are kept of all responses.
const SIZE_MAX: usize = 256 << 20;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

impl Cluster<'_> {
    /// Returns the configs or the error of each of `names`. With `keys`, only those are requested.
    pub async fn describe_configs(
        self,
        kind: ConfigResourceType,
        names: &[&str],
        keys: Option<&[&str]>,
    ) -> anyhow::Result<BTreeMap<String, Result<Vec<DescribeConfigsResourceResult>, ErrorCode>>> {
        self.describe_configs_at(To::Any, kind, names, keys).await
    }

    /// Like [`Self::describe_configs`], with a chosen broker. Only a broker itself describes its configs.
    pub async fn describe_configs_at(
        self,
        to: To<'_>,
        kind: ConfigResourceType,
        names: &[&str],
        keys: Option<&[&str]>,
    ) -> anyhow::Result<BTreeMap<String, Result<Vec<DescribeConfigsResourceResult>, ErrorCode>>> {
        let mut all = BTreeMap::new();
        let mut size = 0;
        for names in names.chunks(RESOURCES_MAX) {
            let resources = names.iter().map(|name| DescribeConfigsResource {
                resource_type: kind.id(),
                resource_name: (*name).to_owned(),
                configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
            });
            let request = DescribeConfigsRequest {
                resources: resources.collect(),
                ottla_include_state: true,
                ..Default::default()
            };
            let results = self.call(to, request, Ok).await?.results;

            // A resource that the response omits keeps this error.
            all.extend(names.iter().map(|name| ((*name).to_owned(), Err(ErrorCode::UNKNOWN_SERVER_ERROR))));
            for mut result in results.into_iter().filter(|result| names.contains(&&*result.resource_name)) {
                for entry in &mut result.configs {
                    entry.synonyms = Vec::new();
                    entry.documentation = None;
                    size +=
                        size_of_val(entry) + entry.name.len() + entry.value.as_ref().map_or(0, String::len);
                }
                anyhow::ensure!(size <= SIZE_MAX, "the configs exceed {} MiB", SIZE_MAX >> 20);

                let code = ErrorCode(result.error_code);
                all.insert(
                    result.resource_name,
                    if code.is_error() { Err(code) } else { Ok(result.configs) },
                );
            }
        }
        Ok(all)
    }

    /// Changes configs of one resource atomically. A key without a value is deleted.
    pub async fn alter_configs(
        self,
        kind: ConfigResourceType,
        name: &str,
        changes: Vec<(String, Option<String>)>,
    ) -> anyhow::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }

        let configs = changes.into_iter().map(|(name, value)| AlterableConfig {
            name,
            config_operation: if value.is_some() { SET } else { DELETE },
            value,
        });
        self.alter(kind, name, configs.collect()).await
    }

    /// Removes and then adds items of the list config `key` of a group. The other items stay, also those that
    /// this node has not seen yet.
    pub async fn alter_group_list(
        self,
        group: &str,
        key: &str,
        removed: &[String],
        added: &[String],
    ) -> anyhow::Result<()> {
        for (config_operation, items) in [(SUBTRACT, removed), (APPEND, added)] {
            if !items.is_empty() {
                let config =
                    AlterableConfig { name: key.to_owned(), config_operation, value: Some(items.join(",")) };
                self.alter(ConfigResourceType::Group, group, vec![config]).await?;
            }
        }
        Ok(())
    }

    async fn alter(
        self,
        kind: ConfigResourceType,
        name: &str,
        configs: Vec<AlterableConfig>,
    ) -> anyhow::Result<()> {
        let resource =
            AlterConfigsResource { resource_type: kind.id(), resource_name: name.to_owned(), configs };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
        self.call(To::Any, request, |response| {
            response
                .responses
                .into_iter()
                .try_for_each(|result| check(result.error_code, result.error_message))
        })
        .await
    }
}
