//! Client quotas by entity.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

/// The entity that a quota applies to: at most one name per entity type (`user`, `client-id`, `ip`). A name
/// of `None` is the default entity of that type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientQuotaEntity {
    /// Name by entity type.
    pub entries: BTreeMap<String, Option<String>>,
}

/// Quota values by key, such as `producer_byte_rate`.
pub type QuotaMap = OrdMap<Arc<str>, f64>;

/// All client quotas. Entities without quotas have no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotasImage {
    entities: OrdMap<ClientQuotaEntity, QuotaMap>,
}

impl ClientQuotasImage {
    /// Returns the quotas of exactly this entity.
    #[must_use]
    pub fn get(&self, entity: &ClientQuotaEntity) -> Option<&QuotaMap> {
        self.entities.get(entity)
    }

    /// Returns every entity that has quotas.
    pub fn iter(&self) -> impl Iterator<Item = (&ClientQuotaEntity, &QuotaMap)> {
        self.entities.iter()
    }

    /// Sets one value, or deletes it if `value` is `None`.
    pub(crate) fn set(&mut self, entity: ClientQuotaEntity, key: &str, value: Option<f64>) {
        let mut quotas = self.get(&entity).cloned().unwrap_or_default();
        match value {
            Some(value) => quotas.insert(key.into(), value),
            None => quotas.remove(key),
        };
        if quotas.is_empty() {
            self.entities.remove(&entity);
        } else {
            self.entities.insert(entity, quotas);
        }
    }
}
