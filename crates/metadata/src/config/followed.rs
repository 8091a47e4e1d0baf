//! The configs of a topic or a group that a mirror has written, and so may change
//! (docs/design/copies.md#mirrored-queues).
//!
//! [`FOLLOWED`] is written together with those configs, and has a hash of each value. A value that a user
//! replaces no longer matches, and is the resource's own from then on.

use std::collections::BTreeMap;

use ottla_protocol::collect::CollectTree;
use ottla_protocol::key_hash::murmur2;

use super::flows::{FLOW_CONFIGS, FLOW_USER};
use crate::image::{ConfigMap, ConfigResourceType};

/// The topic and group config that lists the followed values: `MIRROR KEY:HASH KEY:HASH ...`.
pub const FOLLOWED: &str = "ottla.mirror.followed";
/// The config with the name of a mirror that limits a dead-letter link. On a group, that mirror has written
/// the link, which applies only to its topics. On a topic, the topic was a copy of that mirror.
pub const LINK_SCOPE: &str = "ottla.mirror.link.scope";
/// Maximum number of groups whose configs follow one mirror. When the mirror is promoted, the records that
/// end this for all groups must fit one batch of the metadata log.
pub const GROUPS_MAX: usize = 5_000;

/// Returns the name of the mirror in a value of [`FOLLOWED`].
#[must_use]
pub fn mirror_in(list: &str) -> &str {
    list.split(' ').next().unwrap_or_default()
}

/// The configs of one local resource, from the view of one mirror.
#[derive(Clone, Copy, Debug)]
pub struct Followed<'a> {
    /// The name of the mirror.
    pub mirror: &'a str,
    /// The type of the resource.
    pub kind: ConfigResourceType,
    /// All configs that are set on it.
    pub configs: &'a ConfigMap,
}

/// The changes that make a resource follow its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The new values, which must be written in one request. `None` deletes a key.
    pub changes: Vec<(String, Option<String>)>,
    /// The keys that differ from the source afterwards, because the mirror may not change them.
    pub kept_keys: Vec<String>,
}

impl Followed<'_> {
    /// Returns `true` if `key` has the value that the mirror has written.
    #[must_use]
    pub fn has_written(&self, key: &str) -> bool {
        let (Some(list), Some(value)) = (self.configs.get(FOLLOWED), self.configs.get(key)) else {
            return false;
        };
        let expected = entry(key, value);
        mirror_in(list) == self.mirror && list.split(' ').any(|listed| listed == expected)
    }

    /// Returns `true` if the mirror may set `key` to `value`, or delete it.
    #[must_use]
    pub fn may_change(&self, key: &str, value: Option<&str>) -> bool {
        if self.is_own(key) {
            return false;
        }

        // If a local user has chosen a flow's target or its user, the source must not choose the other, or
        // make the flow copy more.
        let mut flows = FLOW_CONFIGS.iter().filter(|flow| flow.kind == self.kind && flow.has_user);
        !flows.any(|flow| {
            let is_own_flow = self.is_own(flow.key) || self.is_own(FLOW_USER);
            let extends = value.is_some_and(|value| (flow.is_extended_by)(key, value));
            is_own_flow && (key == flow.key || key == FLOW_USER || extends)
        })
    }

    /// Returns the keys with a value that the mirror has written, and that `list`, a new value of
    /// [`FOLLOWED`], does not have.
    #[must_use]
    pub fn keys_missing_from(&self, list: &str) -> Vec<&str> {
        let mut missing = Vec::new();
        for (key, value) in self.configs {
            let expected = entry(key, value);
            if self.has_written(key) && !list.split(' ').any(|listed| listed == expected) {
                missing.push(&**key);
            }
        }
        missing
    }

    /// Returns the changes after which those of `keys` that are set have the `wanted` values.
    #[must_use]
    pub fn plan(&self, keys: &[&str], wanted: &BTreeMap<String, String>) -> Plan {
        let mut plan = Plan::default();
        let mut entries = Vec::new();
        for key in keys.iter().copied().collect_set() {
            let old = self.configs.get(key).map(|value| &**value);
            let new = wanted.get(key).map(String::as_str);

            if old != new && self.may_change(key, new) {
                plan.changes.push((key.to_owned(), new.map(str::to_owned)));
                entries.extend(new.map(|value| entry(key, value)));
                continue;
            }

            if old != new {
                plan.kept_keys.push(key.to_owned());
            }
            if self.has_written(key) {
                entries.extend(old.map(|value| entry(key, value)));
            }
        }

        // The list also keeps the written values of the keys that no longer follow.
        for (key, value) in self.configs {
            if !keys.contains(&&**key) && self.has_written(key) {
                entries.push(entry(key, value));
            }
        }

        if !plan.changes.is_empty() {
            let list = if entries.is_empty() {
                None
            } else {
                Some(format!("{} {}", self.mirror, entries.join(" ")))
            };
            plan.changes.push((FOLLOWED.to_owned(), list));
        }
        plan
    }

    /// Returns `true` if `key` has a value that the mirror has not written.
    fn is_own(&self, key: &str) -> bool {
        self.configs.contains_key(key) && !self.has_written(key)
    }
}

/// Returns the item of [`FOLLOWED`] for one value: `KEY:HASH`.
fn entry(key: &str, value: &str) -> String {
    format!("{key}:{:08x}", murmur2(value.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};

    /// Makes `configs` follow `source`, and returns the keys that still differ.
    fn follow(configs: &mut ConfigMap, mirror: &str, source: &[(&str, &str)]) -> Vec<String> {
        let keys = ["a", "b", "c", DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, FLOW_USER];
        let wanted = source.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect_map();
        let plan = Followed { mirror, kind: ConfigResourceType::Group, configs }.plan(&keys, &wanted);
        for (key, value) in plan.changes {
            match value {
                Some(value) => configs.insert(key.into(), value.into()),
                None => configs.remove(&*key),
            };
        }
        plan.kept_keys
    }

    #[test]
    fn mirror_removes_only_the_values_that_it_has_written() {
        let mut configs = ConfigMap::new();
        configs.insert("a".into(), "1".into());
        assert!(follow(&mut configs, "prod", &[("a", "1"), ("b", "2"), ("c", "3")]).is_empty());
        configs.insert("b".into(), "own".into());

        assert_eq!(follow(&mut configs, "other", &[]), ["a", "b", "c"]);
        assert_eq!(follow(&mut configs, "prod", &[]), ["a", "b"]);
        assert_eq!(configs.keys().map(|key| &**key).collect::<Vec<_>>(), ["a", "b"]);
    }

    #[test]
    fn list_from_stale_configs_lacks_a_written_value() {
        let mut current = ConfigMap::new();
        let mut stale = ConfigMap::new();
        follow(&mut current, "prod", &[("a", "1"), ("b", "2")]);
        follow(&mut stale, "prod", &[("a", "1")]);

        let followed = Followed { mirror: "prod", kind: ConfigResourceType::Group, configs: &current };
        assert_eq!(followed.keys_missing_from(stale.get(FOLLOWED).unwrap()), ["b"]);
    }

    #[test]
    fn source_cannot_extend_a_local_flow_or_name_its_user() {
        let mut configs = ConfigMap::new();
        configs.insert(DEAD_LETTER_TOPIC.into(), "dlq".into());
        let source =
            [(DEAD_LETTER_TOPIC, "dlq"), (DEAD_LETTER_COPY, "true"), (FLOW_USER, "User:admin from ::1")];

        assert_eq!(follow(&mut configs, "prod", &source), [DEAD_LETTER_COPY, FLOW_USER]);
        assert_eq!(configs.len(), 1);
    }
}
