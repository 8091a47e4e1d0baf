//! The rules for groups that make no progress, or too little.

use std::time::Duration;

use ottla_coordinator::group::RebalanceCause;
use ottla_protocol::collect::CollectTree;
use ottla_reports::format;
use ottla_reports::report::{Finding, Severity};

use super::super::group::TotalLag;
use super::super::history::{BLOCK_SAMPLES, Rates};
use super::super::partition::{Partition, Position};
use super::{GroupView, LISTED_MAX, client_of, duration_ms, group_word, list, quote};

/// Time without progress after which a partition is stalled. Kafka Streams commits every 30 seconds.
const STALL_TIME: Duration = Duration::from_secs(45);
/// Bounds of that time in samples. The maximum is 150 seconds by default.
const STALL_SAMPLES_MIN: u32 = 9;
const STALL_SAMPLES_MAX: u32 = 30;
/// Number of samples for which a group without members is reported after its lag has last grown.
const GROWTH_SAMPLES: u32 = 60;
/// Share of a group's lag from which one partition counts as its cause.
const DOMINANT_SHARE: f64 = 0.8;

/// Returns [`STALL_TIME`] in samples.
fn stall_samples(view: &GroupView<'_>) -> u32 {
    (STALL_TIME.div_duration_f64(view.interval) as u32).clamp(STALL_SAMPLES_MIN, STALL_SAMPLES_MAX)
}

/// Returns the number of samples without progress after which `partition` is stalled. An application that is
/// known to commit rarely gets more time.
fn stall_limit(view: &GroupView<'_>, partition: &Partition) -> u32 {
    // The sinks of Kafka Connect commit once a minute by default.
    if view.group.id.starts_with("connect-") {
        return STALL_SAMPLES_MAX;
    }

    let with_margin = partition.progress.commit_wait_samples.saturating_mul(3) / 2;
    with_margin.clamp(stall_samples(view), STALL_SAMPLES_MAX)
}

/// Finds a group that does not become stable. Its partitions may have no owner, so none of them is stalled.
pub(super) fn stuck_rebalance(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    // A rebalance may wait for the session of a killed member, which by default is as long as `STALL_TIME`.
    if group.rebalancing_samples <= stall_samples(view) + 1 {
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

/// Finds assigned partitions with unread records whose offset does not move.
pub(super) fn stalled(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    let stalled =
        view.select(|it| it.progress.stalled_samples >= stall_limit(view, it) && it.has_unread_record())?;
    let mut evidence = list(&stalled, |partition| {
        let owner = group.owner(partition).map_or_else(
            || "it has no member during the rebalance".to_owned(),
            |member| format!("it is assigned to member {}, {}", quote(&member.id), client_of(member)),
        );
        format!(
            "has stayed at offset {} for {}, with {} unread; {owner}",
            partition.position.offset().unwrap_or_default(),
            duration_ms(group.at - partition.progress.stalled_since),
            format::plural(partition.lag().unwrap_or_default(), "record"),
        )
    });
    let mut is_member_stuck = false;
    let remedy = if stalled.iter().all(|partition| partition.is_blocked_by_transaction()) {
        evidence.push("The unread records follow the start of an open transaction.".to_owned());
        "A consumer with `isolation.level=read_committed` waits until that transaction ends. Find its \
         producer with `ottla txn list`, and let it commit or abort."
    } else if view.lacks_dead_letter_topic {
        evidence.push("Its dead-letter topic is missing, or does not accept dead letters.".to_owned());
        "A share group stops once a record must go there. Create that topic with \
         `errors.deadletterqueue.group.enable=true`, or name another with `ottla group alter`."
    } else if group.state != "Stable" {
        evidence.push(format!("The group is in the state {}.", group.state));
        "The group has not finished a rebalance. Its rebalance history shows the members that caused it; \
         restart a member that does not rejoin."
    } else {
        is_member_stuck = true;
        "The member sends heartbeats, but commits no progress. Check its log and a thread dump for a record \
         that fails repeatedly, a blocked call, a paused partition or failing commits, and restart it if \
         needed."
    };
    let problem = format!("is stalled on {}", format::plural(stalled.len(), "partition"));
    let finding = view.finding("stalled_consumer", Severity::Warning, &problem, evidence, remedy.to_owned());
    Some(if is_member_stuck { view.with_next_record(finding, stalled.first()?) } else { finding })
}

/// Finds assigned partitions with records for which the group has never committed an offset.
pub(super) fn uncommitted(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    let is_uncommitted = |it: &Partition| {
        it.position == Position::None
            && it.progress.uncommitted_samples >= stall_limit(view, it)
            && it.next_record().is_some()
    };
    let mut partitions = view.select(|it| group.kind != "share" && is_uncommitted(it))?;
    partitions.sort_by_key(|it| !it.has_grown_uncommitted());
    let first = *partitions.first()?;
    let evidence = list(&partitions, |partition| {
        let end = partition.range.as_ref().map_or(0, |range| range.end);
        let owner = group.owner(partition).map(|member| format!("; it is assigned to {}", client_of(member)));
        format!(
            "has {}, and has had no committed offset for at least {}{}",
            format::plural(end.saturating_sub(partition.next_record().unwrap_or(end)), "record"),
            format::duration((view.interval * partition.progress.uncommitted_samples).as_secs_f64()),
            owner.unwrap_or_default(),
        )
    });
    // A client that starts at the end may commit a partition only once it has received a record from it.
    let is_suspect = group.offset_count == 0 || first.has_grown_uncommitted();
    let severity = if is_suspect { Severity::Warning } else { Severity::Notice };
    let problem =
        format!("has never committed an offset for {}", format::plural(partitions.len(), "partition"));
    let remedy = "If the application starts at the end of the log, or stores its offsets elsewhere, nothing is \
                  stuck. Otherwise check its log for failing commits, or for an error on its first record.";
    let finding = view.finding("never_committed", severity, &problem, evidence, remedy.to_owned());
    Some(view.with_next_record(finding, first))
}

/// Finds a group whose lag grows while it has no members and commits nothing. Consumers that assign their own
/// partitions are not members, but they commit.
pub(super) fn inactive(view: &GroupView<'_>) -> Option<Finding> {
    let is_unread =
        |it: &Partition| it.progress.unmoved_samples >= stall_limit(view, it) && it.has_unread_record();
    if !view.group.members.is_empty() {
        return None;
    }
    let is_growing =
        |it: &Partition| it.progress.quiet_samples.is_some_and(|samples| samples < GROWTH_SAMPLES);
    let growing = view.select(|partition| is_unread(partition) && is_growing(partition))?;
    let mut evidence = list(&growing, |partition| unread(partition, view.group.at));
    let failure = failure_of_last_member(view, &growing);
    let problem = "has no members, and its lag grows";
    let Some(failure) = failure else {
        let remedy = format!(
            "Start its consumers. If the group is no longer needed, remove it with `ottla group delete {}`.",
            group_word(&view.group.id)
        );
        let departure = recent_departure(view, &growing);
        let severity = if departure.is_some() { Severity::Warning } else { Severity::Notice };
        evidence.extend(departure);
        return Some(view.finding("inactive_group", severity, problem, evidence, remedy));
    };
    evidence.push(failure);
    let remedy = "Check why that client has stopped or hangs, and restart it.".to_owned();
    let finding = view.finding("inactive_group", Severity::Warning, problem, evidence, remedy);
    Some(view.with_next_record(finding, growing.first()?))
}

/// Returns a sentence about the last member if it has left recently, and the producers still write. An
/// application that ends with an exception closes its consumer, just as one that is stopped on purpose.
fn recent_departure(view: &GroupView<'_>, unread: &[&Partition]) -> Option<String> {
    // Kafka's console consumer abandons a new group in each run.
    if view.group.id.starts_with("console-consumer-") {
        return None;
    }

    let last = view.group.rebalances.as_ref()?.events.back()?;
    let client = client_of(last.member.as_ref()?);
    let absent_ms = view.group.at.saturating_sub(last.at.0).max(0);
    let is_recent = Duration::from_millis(absent_ms.unsigned_abs()) < view.interval * GROWTH_SAMPLES;

    let quiet_samples = unread.iter().filter_map(|partition| partition.progress.quiet_samples).min()?;
    let is_written = quiet_samples < BLOCK_SAMPLES / 2;
    (is_recent && is_written)
        .then(|| format!("Its last member, {client}, left {} ago.", duration_ms(absent_ms)))
}

/// Returns a sentence about the last member if it timed out, or left while it was stalled, as a client does
/// after `max.poll.interval.ms`.
fn failure_of_last_member(view: &GroupView<'_>, unread: &[&Partition]) -> Option<String> {
    let now = view.group.at;
    let last = view.group.rebalances.as_ref()?.events.iter().next_back()?;
    let absent_ms = now.saturating_sub(last.at.0);
    let stall_ms = i64::try_from((view.interval * STALL_SAMPLES_MAX).as_millis()).unwrap_or(i64::MAX);
    let was_stalled = |it: &&Partition| {
        let unmoved_ms = stall_ms / i64::from(STALL_SAMPLES_MAX) * i64::from(it.progress.unmoved_samples);
        it.age_ms(now).is_some_and(|age_ms| age_ms.min(unmoved_ms).saturating_sub(absent_ms) >= stall_ms / 2)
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
    if view.partitions.len() < group.partitions.len() || rates.produced <= rates.consumed {
        return None;
    }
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
    Some(view.finding("slow_consumer", Severity::Warning, "is slower than its producers", evidence, remedy))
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
    let has_own_member = group.partitions.iter().filter(|it| it.owner == worst.owner).count() == 1;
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
