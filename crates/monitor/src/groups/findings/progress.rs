//! The rules for groups that do not become stable, have no members, or make too little progress.

use ottla_coordinator::group::{RebalanceCause, RebalanceEvent};
use ottla_protocol::collect::CollectTree;
use ottla_reports::format;
use ottla_reports::report::{Finding, Severity};

use super::super::group::TotalLag;
use super::super::history::{BLOCK_SAMPLES, Rates};
use super::super::partition::Partition;
use super::stall::{STALL_SAMPLES_MAX, is_crash_loop, stall_limit, stall_samples};
use super::{GroupView, LISTED_MAX, RECENT_SAMPLES, client_of, duration_ms, group_word, list};

/// Number of samples for which a group without members is reported after its lag has last grown.
const GROWTH_SAMPLES: u32 = 60;
/// Share of a group's lag from which one partition counts as its cause.
const DOMINANT_SHARE: f64 = 0.8;

/// Finds a group that does not become stable. Its partitions may have no owner, so none of them is stalled.
pub(super) fn stuck_rebalance(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    // A rebalance may wait for the session of a killed member, which by default is as long as a stall.
    if group.rebalancing_samples <= stall_samples(view) + 1 || is_crash_loop(view) {
        return None;
    }

    let time = format::duration((view.interval * group.rebalancing_samples).as_secs_f64());
    let clients: Vec<_> = group.members.iter().take(LISTED_MAX).map(client_of).collect();
    let evidence = vec![
        format!("It has not been stable for {time}, and is in the state {}.", group.state),
        format!("Its members include {}.", clients.join(", ")),
    ];
    let remedy = format!(
        "A rebalance waits until each member calls `poll`, and a streams group until its source topics exist. \
         `ottla group describe {}` shows the members; restart one that hangs.",
        group_word(&group.id)
    );
    Some(view.finding(
        "stuck_rebalance",
        Severity::Warning,
        "does not finish its rebalance",
        evidence,
        remedy,
    ))
}

/// Finds a group whose lag grows while it has no members and commits nothing. Consumers that assign their own
/// partitions are not members, but they commit.
pub(super) fn inactive(view: &GroupView<'_>) -> Option<Finding> {
    let is_unread = |partition: &Partition| {
        partition.progress.unmoved_samples >= stall_limit(view, partition) && partition.has_unread_record()
    };

    if !view.group.members.is_empty() || is_crash_loop(view) {
        return None;
    }

    let is_growing = |partition: &Partition| {
        partition.progress.quiet_samples.is_some_and(|samples| samples < GROWTH_SAMPLES)
    };
    let growing = view.select(|partition| is_unread(partition) && is_growing(partition))?;

    let mut evidence = list(&growing, |partition| unread(partition, view.group.at));
    let failure = failure_of_last_member(view, &growing);
    let problem = "has no members, and its lag grows";

    // Without a failure, the group may belong to a job that runs on a schedule. It is then only a notice,
    // unless the last member looks like a service that has stopped.
    let Some(failure) = failure else {
        let mut severity = Severity::Notice;
        if let Some(departure) = view.recent_departure() {
            let client = client_of(departure.member.as_ref()?);
            let ago = duration_ms(view.group.at - departure.at.0);
            evidence.push(format!("Its last member, {client}, left {ago} ago."));
            if has_service_stopped(view, departure, &growing) {
                severity = Severity::Warning;
            }
        }
        let remedy = format!("Start its consumers, unless they run on a schedule.{}", view.deletion_advice());
        return Some(view.finding("inactive_group", severity, problem, evidence, remedy));
    };

    evidence.push(failure);
    let remedy = "Check why that client has stopped or hangs, and restart it.".to_owned();
    let finding = view.finding("inactive_group", Severity::Warning, problem, evidence, remedy);
    Some(view.with_next_record(finding, growing.first()?))
}

/// Returns `true` if the member that left in `departure` had run for a long time, and the producers still
/// write. An application that ends with an exception closes its consumer, just as a batch job that has
/// finished. Only the length of the membership distinguishes them.
fn has_service_stopped(view: &GroupView<'_>, departure: &RebalanceEvent, unread: &[&Partition]) -> bool {
    // Kafka's console consumer abandons a new group in each run.
    if view.group.id.starts_with("console-consumer-") {
        return false;
    }

    let mut events = view.group.rebalances.iter().flat_map(|history| &history.events);
    let was_brief = events.any(|event| {
        event.cause == RebalanceCause::MemberJoined
            && event.member == departure.member
            && departure.at.0 - event.at.0 < view.milliseconds_of(RECENT_SAMPLES)
    });
    let is_written = unread
        .iter()
        .any(|partition| partition.progress.quiet_samples.is_some_and(|samples| samples < BLOCK_SAMPLES / 2));
    is_written && !was_brief
}

/// Returns a sentence about the last member if it timed out, or left while it was stalled, as a client does
/// after `max.poll.interval.ms`.
fn failure_of_last_member(view: &GroupView<'_>, unread: &[&Partition]) -> Option<String> {
    let now = view.group.at;
    let last = view.group.rebalances.as_ref()?.events.iter().next_back()?;
    let absent_ms = now.saturating_sub(last.at.0);

    // A member has left while it was stalled if, at that time, a record had been waiting and the offset had
    // not moved for half of the longest stall limit.
    let stall_ms = i64::try_from((view.interval * STALL_SAMPLES_MAX).as_millis()).unwrap_or(i64::MAX);
    let was_stalled = |partition: &&Partition| {
        let unmoved_ms =
            stall_ms / i64::from(STALL_SAMPLES_MAX) * i64::from(partition.progress.unmoved_samples);
        partition
            .age_ms(now)
            .is_some_and(|age_ms| age_ms.min(unmoved_ms).saturating_sub(absent_ms) >= stall_ms / 2)
    };

    let has_failed = match last.cause {
        RebalanceCause::MemberLeft => unread.iter().any(was_stalled),
        cause => matches!(cause, RebalanceCause::PollTimeout | RebalanceCause::SessionTimeout),
    };

    let client = client_of(last.member.as_ref()?);
    let ago = duration_ms(absent_ms);
    has_failed.then(|| format!("Its last member, {client}, was removed {ago} ago: {}.", last.cause.text()))
}

/// Finds a group that makes progress, but falls further behind and needs more than a block of samples to
/// reach a new record. The rates are those of the whole group, so no topic may be hidden.
pub(super) fn slow(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    let first = group.trend.falling_behind_since()?;
    let rates = group.trend.rates(3)?;
    let lag = TotalLag::of(&group.partitions, group.at).records?;
    if !group.is_wholly_visible(view.partitions.len()) || rates.produced <= rates.consumed {
        return None;
    }

    // Only partitions in which the group still commits count. A stall has its own rule.
    let behind = view.select(|partition| {
        let progress = &partition.progress;
        progress.delay_samples() > 2 * BLOCK_SAMPLES
            && progress.unmoved_samples < BLOCK_SAMPLES
            && !partition.is_catching_up(BLOCK_SAMPLES)
    })?;

    let mut evidence = vec![
        format!(
            "In the last {}, producers wrote {} records per second, and the group consumed {}.",
            duration_ms(group.at - first.start.0),
            format::compact(rates.produced),
            format::compact(rates.consumed),
        ),
        format!("Its lag grew from {} to {}.", format::count(first.start.1), format::plural(lag, "record")),
    ];
    evidence.extend(list(&behind, |partition| match group.owner(partition) {
        Some(member) => format!("{}; it is assigned to {}", unread(partition, group.at), client_of(member)),
        None => unread(partition, group.at),
    }));

    let remedy = scaling_advice(view, behind.first()?, lag, rates);
    let problem = "is slower than its producers";
    let finding = view.finding("slow_consumer", Severity::Warning, problem, evidence, remedy);
    Some(finding.involving(view.clients_of(&behind)))
}

/// Returns whether more members would help. `worst` is the partition with the largest lag.
fn scaling_advice(view: &GroupView<'_>, worst: &Partition, lag: u64, rates: Rates) -> String {
    const FASTER: &str = "make the processing of each record faster";
    let group = view.group;
    let owners = group.partitions.iter().filter_map(|partition| partition.owner).collect_set();
    let working_count = if group.kind == "share" { group.members.len() } else { owners.len() };
    if working_count == 0 {
        return format!("Spread the partitions over more consumers, or {FASTER}.");
    }

    // The estimate assumes that the throughput grows in proportion to the members that have work.
    let needed =
        ((working_count as f64 * rates.produced / rates.consumed).ceil() as usize).max(working_count + 1);
    let members = format::plural(group.members.len(), "member");

    if group.kind == "share" {
        return format!(
            "Add members: the group has {members}, and needs about {needed} at the current speed."
        );
    }

    let topic = &worst.topic.name;
    let partition_count = worst.topic.partitions.len();
    let partitions = format::plural(partition_count, "partition");
    let is_dominant = worst.lag().unwrap_or_default() as f64 >= lag as f64 * DOMINANT_SHARE;
    let has_own_member =
        group.partitions.iter().filter(|partition| partition.owner == worst.owner).count() == 1;

    if is_dominant && has_own_member && partition_count > 1 {
        format!(
            "More members would not help: most of the lag is in partition {topic}-{}, which has a member of \
             its own. Spread the records over the partitions more evenly, or {FASTER}.",
            worst.index
        )
    } else if working_count >= partition_count {
        format!(
            "More members would not help: the group has {members}, and {topic} has {partitions}. Add \
             partitions and members, about {needed} of each, or {FASTER}."
        )
    } else if needed <= partition_count {
        format!(
            "Add members: the group has {members} for the {partitions} of {topic}, and needs about {needed} \
             at the current speed."
        )
    } else {
        format!(
            "Add members, up to one for each of the {partitions} of {topic}. The group needs about {needed} \
             at the current speed, so also add partitions, or {FASTER}."
        )
    }
}

fn unread(partition: &Partition, now: i64) -> String {
    let age = partition.age_ms(now).map(|age_ms| format!(", the oldest for {}", duration_ms(age_ms)));
    format!(
        "has {} unread{}",
        format::plural(partition.lag().unwrap_or_default(), "record"),
        age.unwrap_or_default()
    )
}
