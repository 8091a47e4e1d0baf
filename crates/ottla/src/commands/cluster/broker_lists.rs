//! The cluster configs that list broker ids, such as `ottla.maintenance.brokers`.

use ottla_client::{Admin, ConfigChange, ConfigResource, Error};
use ottla_metadata::config::NumberSet;
use ottla_protocol::types::BrokerId;

/// Returns the ids in the config `key` of `resource`.
pub async fn read(admin: &Admin, resource: &ConfigResource, key: &str) -> Result<NumberSet, Error> {
    let configs = admin.describe_configs(resource).await?;
    let list = configs.iter().filter(|config| config.name == key).flat_map(|config| &config.value);
    Ok(NumberSet::parse(list.flat_map(|list| list.split(','))))
}

/// Returns the change that makes `ids` the value of `key`.
pub fn change(key: &str, ids: &NumberSet) -> ConfigChange {
    if ids.is_empty() { ConfigChange::delete(key) } else { ConfigChange::set(key, ids.to_string()) }
}

/// Adds `id` to the cluster config `key`, or removes it. Writes nothing if that changes nothing.
pub async fn set_listed(admin: &Admin, key: &str, id: BrokerId, is_listed: bool) -> Result<(), Error> {
    let resource = ConfigResource::BrokerDefault;
    let before = read(admin, &resource, key).await?;
    if before.contains(id.0) == is_listed {
        return Ok(());
    }

    let after = if is_listed { before.with([id.0..=id.0]) } else { before.without(id.0) };
    admin.alter_configs(&resource, &[change(key, &after)]).await
}
