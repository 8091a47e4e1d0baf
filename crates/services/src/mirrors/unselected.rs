//! The state of a source that a mirror's settings leave behind. `ottla mirror check`, `start` and `promote`
//! name it. It is no problem of a running mirror, so the rounds do not look for it.

use ottla_client::{AclFilter, PatternType, ResourceType};
use ottla_metadata::config::is_service_id;
use ottla_metadata::config::mirrors::{FOLLOWED_KEYS, MirrorSettings};
use ottla_metadata::config::protection::DELETE_PROTECTION;
use ottla_metadata::config::queues::{DELAY_PAUSED, REDRIVE_GROUP_SUFFIX};
use ottla_metadata::inventory::{StateKind, Verdicts};
use ottla_metadata::topic_name::SCHEMAS;
use ottla_mirror::sync::{Cluster, Host, Side, select, topics};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::error::ErrorCode;
use ottla_reports::format::{counted, list_partitions};

use super::Mirror;
use super::host::ClientHost;

/// Adds a remark to `verdicts` for each part of the source that `settings` leave behind.
///
/// Errors: the source does not list its topics, configs or groups.
pub(super) async fn add_remarks(
    mirror: &Mirror,
    settings: &MirrorSettings,
    verdicts: &mut Verdicts,
) -> anyhow::Result<()> {
    let host = ClientHost::new(mirror);
    let (selected, mut others) = split_topics(&host, &mirror.name, settings).await?;

    if others.iter().any(|name| name == SCHEMAS) && mirror.definition()?.registry.is_none() {
        let text = format!(
            "schemas do not follow, so their ids could name other schemas here: select {SCHEMAS} too, or set \
             mirror.schema.registry.url"
        );
        verdicts.harmful(StateKind::Schemas, &text);
        verdicts.stays_behind(StateKind::SchemaSettings, &text);
    }
    others.retain(|name| name != SCHEMAS);
    if !others.is_empty() {
        let names = list_partitions(&others);
        verdicts
            .stays_behind(StateKind::Topics, format!("topics are not selected, and stay behind: {names}"));
    }

    add_configs(&host, &selected, settings, verdicts).await?;
    add_groups(&host, settings, verdicts).await?;
    add_acls(mirror, settings, verdicts).await
}

/// Returns the source's topics that the mirror `name` copies, and the others that were not promoted.
async fn split_topics(
    host: &dyn Host,
    name: &str,
    settings: &MirrorSettings,
) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let metadata = Cluster::new(host, Side::Source).metadata().await?;
    let all = topics::matching(host, &metadata, [".*", &settings.promoted_topics]).await?;
    let matching = topics::matching(host, &metadata, [&settings.topics, &settings.excluded_topics]).await?;
    let matching = matching.iter().map(|topic| &*topic.name).collect_set();

    // An existing copy is mirrored even if the patterns have changed since.
    let image = host.image();
    let is_copy =
        |topic: &str| image.configs.mirror_topics().get(topic).is_some_and(|mirror| **mirror == *name);
    let names = all.iter().map(|topic| topic.name.to_string());
    Ok(names.partition(|topic| matching.contains(topic.as_str()) || is_copy(topic)))
}

async fn add_configs(
    host: &dyn Host,
    selected: &[String],
    settings: &MirrorSettings,
    verdicts: &mut Verdicts,
) -> anyhow::Result<()> {
    let names: Vec<_> = selected.iter().map(String::as_str).collect();
    let mut configs = topics::describe(Cluster::new(host, Side::Source), &names, None).await?;

    // The registry sets this one on its topic, and no user has chosen it.
    if let Some(Ok(schemas)) = configs.get_mut(SCHEMAS) {
        schemas.others.retain(|key| key != "unclean.leader.election.enable");
    }

    let keys = configs.values().flatten().flat_map(|configs| configs.others.iter().map(String::as_str));
    let mut keys = keys.filter(|key| !settings.topic_configs.contains_key(*key)).collect_set();

    // The operator pauses the source's releases for the promotion, so the copy must not get that config.
    keys.remove(DELAY_PAUSED);
    // The promotion sets this one.
    keys.remove(DELETE_PROTECTION);
    if !keys.is_empty() {
        let keys = Vec::from_iter(keys).join(", ");
        let text =
            format!("these topic configs do not follow; `ottla mirror start --config` sets them: {keys}");
        verdicts.stays_behind(StateKind::TopicConfigs, text);
    }

    for (key, value) in settings.topic_configs.iter().filter(|(key, _)| FOLLOWED_KEYS.contains(&key.as_str()))
    {
        if configs.values().flatten().any(|configs| configs.followed.get(key) != Some(value)) {
            let text = format!("the copies have {key}={value} instead of the source's value");
            verdicts.stays_behind(StateKind::TopicConfigs, text);
        }
    }
    Ok(())
}

/// Adds remarks about the source's groups that the mirror does not select, for each kind of state that they
/// have.
async fn add_groups(
    host: &dyn Host,
    settings: &MirrorSettings,
    verdicts: &mut Verdicts,
) -> anyhow::Result<()> {
    let mut groups = Cluster::new(host, Side::Source).list_groups().await?;
    groups.retain(|group| !is_service_id(&group.id));

    // `select` keeps the names that match the first pattern and not the second, so this leaves the groups
    // that the mirror's pattern does not match.
    let others = select(host, groups, |group| &group.id, [".*", &settings.groups]).await?;

    // The group with the progress of a redrive follows with its share group, whose id is its own without the
    // suffix. So it does not stay behind if that id matches.
    let others = select(
        host,
        others,
        |group| group.id.strip_suffix(REDRIVE_GROUP_SUFFIX).unwrap_or(&group.id),
        [".*", &settings.groups],
    )
    .await?;
    if others.is_empty() {
        return Ok(());
    }

    let ids: Vec<_> = others.iter().map(|group| group.id.clone()).collect();
    let text = format!(
        "groups are not selected, so their progress and configs stay behind: {}",
        list_partitions(&ids)
    );
    verdicts.stays_behind(StateKind::GroupConfigs, &text);
    if others.iter().any(|group| !group.is_share_group) {
        verdicts.stays_behind(StateKind::GroupOffsets, &text);
    }
    if others.iter().any(|group| group.is_share_group) {
        verdicts.stays_behind(StateKind::ShareState, &text);
        verdicts.stays_behind(StateKind::RedriveProgress, &text);
    }
    Ok(())
}

async fn add_acls(mirror: &Mirror, settings: &MirrorSettings, verdicts: &mut Verdicts) -> anyhow::Result<()> {
    let acls = match mirror.source().await?.admin().describe_acls(&AclFilter::default()).await {
        Ok(acls) => acls,
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => return Ok(()),
        Err(error) => {
            // A mirror without `--acls` needs no right to list them. With it, the round reports the obstacle.
            let text = format!("the source may have ACLs that stay behind, but does not list them: {error}");
            verdicts.stays_behind(StateKind::Acls, text);
            return Ok(());
        }
    };

    if !settings.has_acls {
        if !acls.is_empty() {
            let count = counted(acls.len(), "ACL");
            verdicts.stays_behind(
                StateKind::Acls,
                format!("the source has {count}, which follow only with --acls"),
            );
        }
        return Ok(());
    }

    if acls.iter().any(|acl| ![ResourceType::TOPIC, ResourceType::GROUP].contains(&acl.resource_type)) {
        verdicts.stays_behind(StateKind::Acls, "ACLs on the cluster and on transactional ids do not follow");
    }
    if acls.iter().any(|acl| acl.pattern_type == PatternType::PREFIXED || acl.resource_name == "*") {
        let text = "ACLs with a prefix or a wildcard follow only for the names that are mirrored";
        verdicts.stays_behind(StateKind::Acls, text);
    }
    Ok(())
}
