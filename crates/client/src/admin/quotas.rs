//! Admin operations on client quotas (KIP-546).

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use ottla_protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// The clients to which quotas apply: a name for each entity type, which is `user`, `client-id` or `ip`.
/// `None` is the default entity of its type. Source: Kafka `ClientQuotaEntity`.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The limits of each entity, by key.
type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

impl Admin {
    /// Returns the quotas of every entity that has any, by key, such as `producer_byte_rate`.
    pub fn describe_client_quotas(&self) -> BoxFuture<'_, Result<Quotas, Error>> {
        Box::pin(async move {
            let request = DescribeClientQuotasRequest { components: Vec::new(), strict: false };
            self.call("describe the quotas", &request, |response| {
                ApiError::check(response.error_code, response.error_message)?;

                let entries = response.entries.into_iter().flatten().map(|entry| {
                    let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
                    (
                        entity.collect_map(),
                        entry.values.into_iter().map(|quota| (quota.key, quota.value)).collect_map(),
                    )
                });
                Ok(entries.collect_map())
            })
            .await
        })
    }

    /// Sets quotas of `entity`, and removes those whose value is `None`. Its other quotas are kept.
    ///
    /// Errors: `INVALID_REQUEST` if a key does not apply to the entity, or a value is out of range.
    pub fn alter_client_quotas<'a>(
        &'a self,
        entity: &'a QuotaEntity,
        changes: &'a [(&'a str, Option<f64>)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.send_quota_changes(entity, changes, false).await })
    }

    /// Returns the result that [`Admin::alter_client_quotas`] would return, without changing anything.
    pub fn validate_client_quotas<'a>(
        &'a self,
        entity: &'a QuotaEntity,
        changes: &'a [(&'a str, Option<f64>)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.send_quota_changes(entity, changes, true).await })
    }

    async fn send_quota_changes(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), Error> {
        let parts = entity.clone().into_iter();
        let ops = changes.iter().map(|&(key, value)| OpData {
            key: key.to_owned(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        });
        let entry = EntryData {
            entity: parts.map(|(entity_type, entity_name)| EntityData { entity_type, entity_name }).collect(),
            ops: ops.collect(),
        };
        let request = AlterClientQuotasRequest { entries: vec![entry], validate_only };

        self.call("alter the quotas", &request, |response| {
            response
                .entries
                .into_iter()
                .try_for_each(|result| ApiError::check(result.error_code, result.error_message))
        })
        .await
    }
}
