//! Client quotas by entity.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

/// The entity type of a principal's name.
const USER: &str = "user";
/// The entity type of a client id.
const CLIENT_ID: &str = "client-id";

/// The entity that a quota applies to: at most one name per entity type (`user`, `client-id`, `ip`). A name
/// of `None` is the default entity of that type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientQuotaEntity {
    /// Name by entity type.
    pub entries: BTreeMap<String, Option<String>>,
}

/// Quota values by key, such as `producer_byte_rate`.
pub type QuotaMap = OrdMap<Arc<str>, f64>;

/// The kinds of quota that apply to users and client ids. Source: Kafka `ClientQuotaType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClientQuotaType {
    /// Bytes of Produce requests per second.
    Produce,
    /// Bytes of Fetch and ShareFetch responses per second.
    Fetch,
    /// Request handling time, in percent of one thread.
    Request,
    /// Partitions created or deleted per second.
    ControllerMutation,
}

impl ClientQuotaType {
    const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation];

    /// Returns the key under which quotas of this type are stored.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
        }
    }
}

/// The quota that applies to a client, and the entity that it comes from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientQuota {
    /// The limit, in the unit of its [`ClientQuotaType`].
    pub limit: f64,
    /// The entity's user.
    pub user: EntityMatch,
    /// The entity's client id.
    pub client_id: EntityMatch,
}

/// The way in which a quota's entity matches a client's user name or client id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntityMatch {
    /// The entity has exactly this name.
    Named,
    /// The entity is the default, which gives each name a quota of its own.
    Default,
    /// The entity lacks this component, so all names share the quota.
    Absent,
}

/// All client quotas. Entities without quotas have no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientQuotasImage {
    entities: OrdMap<ClientQuotaEntity, QuotaMap>,
    /// The limits in `entities` by [`ClientQuotaType`], user and client id; `None` for a type without any.
    limits: [Option<ByName<ByName<Option<f64>>>>; 4],
}

/// Values by one component of an entity.
#[derive(Clone, Debug, Default, PartialEq)]
struct ByName<T: Clone> {
    /// Invariant: no value equals `T::default()`.
    named: OrdMap<Arc<str>, T>,
    default: T,
    absent: T,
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

    /// Returns `true` if any entity has a quota of this type.
    #[must_use]
    pub fn has(&self, quota_type: ClientQuotaType) -> bool {
        self.limits[quota_type as usize].is_some()
    }

    /// Returns the quota of the most specific entity that matches a client. The user takes precedence over
    /// the client id, and for each of them a name takes precedence over the default.
    ///
    /// Unlike in Kafka, the default also matches an empty client id (docs/design/limits.md#client-quotas).
    /// Source: KIP-55; Kafka `ClientQuotaManager.DefaultQuotaCallback`.
    #[must_use]
    pub fn find(&self, quota_type: ClientQuotaType, user: &str, client_id: &str) -> Option<ClientQuota> {
        self.limits[quota_type as usize].as_ref()?.matches(user).find_map(|(user, by_client_id)| {
            let mut limits = by_client_id.matches(client_id);
            limits.find_map(|(client_id, limit)| Some(ClientQuota { limit: (*limit)?, user, client_id }))
        })
    }

    /// Sets one value, or deletes it if `value` is `None`.
    pub(crate) fn set(&mut self, entity: ClientQuotaEntity, key: &str, value: Option<f64>) {
        let user = entity.entries.get(USER);
        let client_id = entity.entries.get(CLIENT_ID);
        if let Some(quota_type) = ClientQuotaType::ALL.into_iter().find(|kind| kind.key() == key)
            && (user.is_some() || client_id.is_some())
        {
            let limits = &mut self.limits[quota_type as usize];
            let mut by_user = limits.take().unwrap_or_default();
            by_user.update(user, |by_client_id| by_client_id.update(client_id, |limit| *limit = value));
            if by_user != ByName::default() {
                *limits = Some(by_user);
            }
        }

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

impl<T: Clone + Default + PartialEq> ByName<T> {
    /// Returns the values that apply to `name`, in the order of precedence.
    fn matches(&self, name: &str) -> impl Iterator<Item = (EntityMatch, &T)> {
        let named = self.named.get(name).map(|value| (EntityMatch::Named, value));
        named.into_iter().chain([(EntityMatch::Default, &self.default), (EntityMatch::Absent, &self.absent)])
    }

    /// Changes the value of an entry of [`ClientQuotaEntity::entries`].
    fn update(&mut self, entry: Option<&Option<String>>, change: impl FnOnce(&mut T)) {
        match entry {
            None => change(&mut self.absent),
            Some(None) => change(&mut self.default),
            Some(Some(name)) => {
                let mut value = self.named.remove(name.as_str()).unwrap_or_default();
                change(&mut value);
                if value != T::default() {
                    self.named.insert(name.as_str().into(), value);
                }
            }
        }
    }
}
