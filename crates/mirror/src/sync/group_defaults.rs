//! The defaults that the source's brokers give to share groups, as far as a difference would drop or repeat
//! jobs (docs/design/copies.md#mirrored-queues).
//!
//! They are read from a broker, because Kafka before 4.3 has no group config for the delivery limit.

use anyhow::Context;
use ottla_metadata::image::ConfigResourceType;
use ottla_metadata::inventory::StateKind;

use super::cluster::To;
use super::links::Values;
use super::round::{Extent, Round};

const DELIVERY_LIMIT: &str = "group.share.delivery.count.limit";
const LOCK_DURATION: &str = "group.share.record.lock.duration.ms";

/// Returns the group configs that a share group needs here, unless it has values of its own at the source.
/// They are empty if the defaults of the two clusters agree.
pub(super) async fn differing(round: &mut Round<'_>) -> anyhow::Result<Values> {
    let broker = *round.metadata.brokers.first().context("the source has no broker")?;
    let name = broker.0.to_string();
    let names = [name.as_str()];
    let keys = [DELIVERY_LIMIT, LOCK_DURATION];
    let describing =
        round.source.describe_configs_at(To::Broker(broker), ConfigResourceType::Broker, &names, Some(&keys));
    let Some(Ok(entries)) = describing.await?.remove(&name) else {
        report_hidden(round).await?;
        return Ok(Values::new());
    };

    let at_source = |key: &str| -> Option<i32> {
        entries.iter().find(|entry| entry.name == key)?.value.as_deref()?.trim().parse().ok()
    };
    let options = round.options;
    let mut values = Values::new();
    if let Some(limit) = at_source(DELIVERY_LIMIT).filter(|limit| *limit != options.delivery_count_limit) {
        values.insert("share.delivery.count.limit".to_owned(), limit.to_string());
    }

    // A lock that ends too early repeats a job. One that is longer here only delays a retry.
    if let Some(ms) = at_source(LOCK_DURATION).filter(|ms| *ms > options.record_lock_duration_ms) {
        values.insert("share.record.lock.duration.ms".to_owned(), ms.to_string());
    }
    Ok(values)
}

/// Returns `true` if a group with these `values` is meant to be a share group, even if it has never consumed.
pub(super) fn has_share_configs(values: &Values) -> bool {
    values.keys().any(|key| key.starts_with("share.") || key.starts_with("ottla.share."))
}

/// Reports to a promotion that the defaults are unknown, if the source has a share group.
async fn report_hidden(round: &mut Round<'_>) -> anyhow::Result<()> {
    if round.extent == Extent::Everything
        && round.source.list_groups().await?.iter().any(|group| group.is_share_group)
    {
        round.report.verdicts.harmful(
            StateKind::GroupConfigs,
            "the source hides its default delivery limit and lock duration, so share groups may drop or repeat \
             jobs: give the source's user DescribeConfigs on the cluster",
        );
    }
    Ok(())
}
