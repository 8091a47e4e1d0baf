//! The comparison of the groups after a planned promotion. It changes nothing.
//!
//! Between the last round and the end of the promotion, a consumer may commit at the source.

use std::collections::BTreeMap;

use anyhow::Context;
use futures_util::stream::{self, StreamExt};
use ottla_protocol::types::{Offset, TopicPartition};

use super::ledger::Ledger;
use super::plan::Comparison;
use super::{CONCURRENCY, find, read, selected_groups};
use crate::sync::cluster::Group;
use crate::sync::host::{Host, Pending};
use crate::sync::round::{Extent, Options, Round};

/// Returns the groups that match `pattern`, and that a further round would have moved in the
/// promoted partitions. `ends` has the source's ends of those.
///
/// Errors: either cluster does not report a group.
pub fn changed_groups<'a>(
    host: &'a dyn Host,
    options: &'a Options,
    pattern: String,
    ends: BTreeMap<TopicPartition, Offset>,
) -> Pending<'a, anyhow::Result<Vec<String>>> {
    Box::pin(async move {
        let mut round = Round::begin(host, options, Extent::Everything).await?;
        round.settings.groups = pattern;
        round.ends = ends;

        let at_source = selected_groups(&round, round.source).await?;
        let here = selected_groups(&round, round.local).await?;
        let only_here = here.values().filter(|group| find(&at_source, group).is_none());
        let groups: Vec<_> = at_source.values().chain(only_here).collect();

        let steps = stream::iter(&groups).map(|group| would_move(&round, group, find(&at_source, group)));
        let results: Vec<_> = steps.buffered(CONCURRENCY).collect().await;

        let mut changed = Vec::new();
        for (group, result) in groups.into_iter().zip(results) {
            if !result.with_context(|| format!("cannot compare the group {}", group.id))? {
                continue;
            }
            if let Some(listed) = find(&here, group)
                && round.local.has_members(listed).await?
            {
                continue;
            }
            changed.push(group.id.clone());
        }
        Ok(changed)
    })
}

async fn would_move(round: &Round<'_>, group: &Group, at_source: Option<&Group>) -> anyhow::Result<bool> {
    let ledger = Ledger::load(round, group).await?;
    if at_source.is_none() && ledger.is_empty() {
        return Ok(false);
    }

    let source = read(round, round.source, group).await?;
    if source.is_empty() && ledger.is_empty() {
        return Ok(false);
    }

    let local = read(round, round.local, group).await?;
    let comparison =
        Comparison { source: &source, local: &local, ledger: &ledger, ends: &round.ends, renews: false };
    Ok(comparison.plan().moves(&local.progress))
}
