//! The rules for the links and the group configs that follow a mirror
//! (docs/design/copies.md#mirrored-queues).
//!
//! The synchronizer applies the same rules, but to metadata that may be stale.

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;

use super::configs::NewValues;
use super::{Controller, TopicAccess};
use crate::api_error::ApiError;
use crate::config::DEAD_LETTER_TOPIC;
use crate::config::followed::{FOLLOWED, Followed, GROUPS_MAX, LINK_SCOPE, mirror_in};
use crate::config::mirrors::{MIRROR_ID_PREFIX, MirrorSettings, MirrorState, NAME, TOPICS};
use crate::config::queues::{DELAY_SOURCE, DELAY_TARGET, topic_names};
use crate::image::{ConfigMap, ConfigResource, ConfigResourceType};

/// The configs that name the other end of a link.
const LINK_KEYS: [&str; 3] = [DEAD_LETTER_TOPIC, DELAY_SOURCE, DELAY_TARGET];

impl Controller {
    /// Checks the changed `values` of a topic or a group. Errors: `POLICY_VIOLATION`, with the rule.
    pub(super) fn check_followed_change(
        &self,
        resource: &ConfigResource,
        existing: &ConfigMap,
        values: &NewValues,
        access: &dyn TopicAccess,
    ) -> Result<(), ApiError> {
        let result = match values.get(FOLLOWED) {
            // A mirror writes the list of the followed values together with those values. The list names the
            // mirror, so the old list is used if the change deletes it.
            Some(list) if access.is_mirror_service() => {
                let list = list.as_deref().or_else(|| existing.get(FOLLOWED).map(|old| &**old));
                let mirror = mirror_in(list.unwrap_or_default());
                self.check_mirror_write(Followed { mirror, kind: resource.kind, configs: existing }, values)
            }
            _ if access.is_mirror_service() || existing.contains_key(NAME) => {
                check_same_links(existing, values)
            }
            _ => Ok(()),
        };
        result.map_err(|reason| ApiError::new(ErrorCode::POLICY_VIOLATION, reason))
    }

    fn check_mirror_write(&self, followed: Followed<'_>, values: &NewValues) -> Result<(), String> {
        let mirror = followed.mirror;
        let has_ended = MirrorSettings::of(&self.latest.configs, mirror).topics.is_empty();
        if has_ended || MirrorState::of(followed.configs) == Some(MirrorState::Stopping) {
            return Err(format!("The configs no longer follow the mirror {mirror}."));
        }

        for (key, value) in values.iter().filter(|(key, _)| *key != FOLLOWED) {
            if !followed.may_change(key, value.as_deref()) {
                return Err(format!("The mirror {mirror} cannot change {key}, which it has not written."));
            }
        }

        // A synchronizer with a stale image does not know all that the mirror has written. Its list would
        // turn such a value into the resource's own, which never follows again.
        let list = values.get(FOLLOWED).and_then(Option::as_deref).unwrap_or_default();
        if let Some(key) = followed.keys_missing_from(list).into_iter().find(|key| !values.contains_key(*key))
        {
            return Err(format!("The mirror {mirror} has changed {key} since this request was planned."));
        }

        for key in LINK_KEYS {
            let old = followed.configs.get(key).map_or("", |old| &**old);
            let new = values.get(key).and_then(Option::as_deref).unwrap_or_default();
            let mut added = topic_names(new).filter(|name| !topic_names(old).any(|known| known == *name));
            if added.any(|name| !self.latest.configs.is_copy_of(mirror, name)) {
                return Err(format!("The mirror {mirror} can name only its own topics in {key}."));
            }
        }
        Ok(())
    }

    /// Returns the records that make the followed configs of groups their own, if `values` end a mirror whose
    /// topics are all being promoted. A mirror that is deleted instead finds its configs when it starts
    /// again.
    pub(super) fn release_followed_groups(
        &self,
        resource: &ConfigResource,
        values: &NewValues,
    ) -> Vec<MetadataRecord> {
        let Some(mirror) = resource.name.strip_prefix(MIRROR_ID_PREFIX) else { return Vec::new() };
        if values.get(TOPICS) != Some(&None) {
            return Vec::new();
        }

        let configs = &self.latest.configs;
        let state_of = |topic: &str| MirrorState::of(&configs.get_or_empty(&ConfigResource::topic(topic)));
        let mut copies = configs.mirror_topics().keys().filter(|topic| configs.is_copy_of(mirror, topic));
        if copies.any(|topic| state_of(topic) != Some(MirrorState::Stopping)) {
            return Vec::new();
        }

        let deletion = |group: &ConfigResource| ConfigRecord {
            resource_type: ConfigResourceType::Group.id(),
            resource_name: group.name.to_string(),
            name: FOLLOWED.to_owned(),
            value: None,
        };
        configs
            .groups_following(mirror)
            .into_iter()
            .take(GROUPS_MAX)
            .map(|group| deletion(group).into())
            .collect()
    }
}

/// Adds the [`LINK_SCOPE`] to `values`, if they set or delete the dead-letter link of a group.
pub(super) fn update_link_scope(existing: &ConfigMap, values: &mut NewValues, access: &dyn TopicAccess) {
    let Some(link) = values.get(DEAD_LETTER_TOPIC) else { return };

    if link.is_some() && access.is_mirror_service() {
        // Without the list, `check_followed_change` has accepted only the link that the group already has.
        if let Some(Some(list)) = values.get(FOLLOWED) {
            let mirror = mirror_in(list).to_owned();
            values.insert(LINK_SCOPE.to_owned(), Some(mirror));
        }
    } else if existing.contains_key(LINK_SCOPE) {
        // A restore sets the link together with its scope, which must stay.
        values.entry(LINK_SCOPE.to_owned()).or_insert(None);
    }
}

/// Checks that `values` change none of the [`LINK_KEYS`].
fn check_same_links(existing: &ConfigMap, values: &NewValues) -> Result<(), String> {
    for key in LINK_KEYS {
        if values.get(key).is_some_and(|new| new.as_deref() != existing.get(key).map(|old| &**old)) {
            return Err(format!(
                "{key} of a mirror topic follows its source. Change it there, or after `ottla mirror promote`."
            ));
        }
    }
    Ok(())
}
