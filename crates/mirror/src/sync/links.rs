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

/// Returns the remark on `subject`, such as "the group billing", if it has `kept_keys`, which differ from the
/// source.
pub(super) fn own_configs_remark(subject: &str, kept_keys: &[String]) -> Option<String> {
    if kept_keys.is_empty() {
        return None;
    }

    Some(format!(
        "{subject} has configs of its own here, and differs from the source in {}: if they are outdated, as \
         after a failback, remove them with `--delete` of `ottla group alter` or `ottla topic alter`, so that \
         the source's follow",
        kept_keys.join(", ")
    ))
}

/// Returns the remark on `subject` if the user of its `wanted` link may lack rights in this cluster. The
/// records of such a link wait after the promotion.
pub(super) fn rights_remark(round: &Round<'_>, subject: &str, wanted: &Values) -> Option<String> {
    if round.extent != Extent::Everything || round.settings.has_acls {
        return None;
    }

    let user = FlowUser::parse(wanted.get(FLOW_USER)?)?;
    Some(format!(
        "the records of {subject} are copied with the rights of User:{}, whose ACLs do not follow",
        user.name
    ))
}
