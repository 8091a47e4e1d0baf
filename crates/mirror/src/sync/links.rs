//! The rules that the configs of topics and of groups share: their links, and the users of those
//! (docs/design/copies.md#mirrored-queues).

use std::collections::BTreeMap;

use ottla_metadata::config::ConfigSource;
use ottla_metadata::config::flows::{FLOW_USER, FlowUser};
use ottla_metadata::config::followed::Followed;
use ottla_metadata::config::queues::topic_names;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::round::{Extent, Round};

/// Config values by key.
pub(super) type Values = BTreeMap<String, String>;

/// Returns the values that are set on a resource of the source. `layer` is that of the resource's type.
/// The user of its flow gets the local name from `principals`.
pub(super) fn set_values(
    entries: Vec<DescribeConfigsResourceResult>,
    layer: ConfigSource,
    principals: &BTreeMap<String, String>,
) -> Values {
    let set = entries.into_iter().filter(|entry| entry.config_source == layer as i8);
    let mut values = set.filter_map(|entry| Some((entry.name, entry.value?))).collect_map();
    values.retain(|_, value| !value.trim().is_empty());

    if let Some(user) = values.get(FLOW_USER).and_then(|text| FlowUser::parse(text))
        && let Some(principal) = principals.get(&format!("User:{}", user.name))
    {
        values.insert(FLOW_USER.to_owned(), format!("{principal} from {}", user.address));
    }
    values
}

/// Returns `true` if the config `key` of `local` may name `topic`.
pub(super) fn may_link(image: &MetadataImage, local: Followed<'_>, key: &str, topic: &str) -> bool {
    // The other end may have been promoted first. Its link must stay, because it could not be written again.
    let is_linked = local.configs.get(key).is_some_and(|list| topic_names(list).any(|name| name == topic));
    image.configs.is_copy_of(local.mirror, topic) || (is_linked && image.topics.by_name(topic).is_some())
}

/// Returns the warnings about `subject`, such as "the group billing", whose `kept_keys` differ from `wanted`.
pub(super) fn warnings(
    round: &Round<'_>,
    subject: &str,
    wanted: &Values,
    kept_keys: &[String],
) -> Vec<String> {
    let mut warnings = Vec::new();
    if !kept_keys.is_empty() {
        warnings.push(format!(
            "{subject} has configs of its own here, and differs from the source in {}: if they are outdated, as \
             after a failback, remove them with `--delete` of `ottla group alter` or `ottla topic alter`, so that \
             the source's follow",
            kept_keys.join(", ")
        ));
    }

    // A promotion runs a round with the extent `Everything`, and the links take effect after it. If the
    // mirror does not copy ACLs, the user of a link may then lack its rights in this cluster.
    if round.extent == Extent::Everything
        && !round.settings.has_acls
        && let Some(user) = wanted.get(FLOW_USER).and_then(|text| FlowUser::parse(text))
    {
        warnings.push(format!(
            "the records of {subject} are copied with the rights of User:{}, whose ACLs do not follow",
            user.name
        ));
    }
    warnings
}
