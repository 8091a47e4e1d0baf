//! The rules for partitions in which a group commits no progress, although it has members or keeps getting
//! new ones.
//!
//! The coordinator cannot distinguish a member that is stuck from one that commits rarely: both send
//! heartbeats, and both fetch ahead of their commits. A stall is therefore a notice until there is a reason
//! to expect a commit.

use std::cmp::Reverse;
use std::time::Duration;

use ottla_coordinator::group::{RebalanceCause, RebalanceEvent};
use ottla_reports::format;
use ottla_reports::report::{Finding, Severity, Subject};

use super::super::partition::{Partition, Position};
use super::{GroupView, client_of, duration_ms, list, quote};

/// Time without progress after which a partition is stalled. Kafka Streams commits every 30 seconds.
const STALL_TIME: Duration = Duration::from_secs(45);
/// Time after which a stall is a warning, even if the group may commit only once a minute.
const WARNING_TIME: Duration = Duration::from_secs(90);
/// Bounds of those times in samples. The maximum is 150 seconds by default.
const STALL_SAMPLES_MIN: u32 = 9;
pub(super) const STALL_SAMPLES_MAX: u32 = 30;

/// Returns [`STALL_TIME`] in samples.
pub(super) fn stall_samples(view: &GroupView<'_>) -> u32 {
    samples_of(STALL_TIME, view)
}

/// Returns the number of samples without progress after which `partition` is stalled. An application that is
/// known to commit rarely gets more time.
pub(super) fn stall_limit(view: &GroupView<'_>, partition: &Partition) -> u32 {
    // The sinks of Kafka Connect commit once a minute by default.
    if view.group.id.starts_with("connect-") {
        return STALL_SAMPLES_MAX;
    }

    let with_margin = partition.progress.commit_wait_samples.saturating_mul(3) / 2;
    with_margin.clamp(stall_samples(view), STALL_SAMPLES_MAX)
}

/// Returns `true` if members come and go while a partition is stalled. [`stalled`] then reports the group,
/// whichever state it is in at the moment.
pub(super) fn is_crash_loop(view: &GroupView<'_>) -> bool {
    view.partitions.iter().any(|partition| last_crash(view, partition).is_some())
}

/// Finds partitions with unread records whose offset does not move.
pub(super) fn stalled(view: &GroupView<'_>) -> Option<Finding> {
    let group = view.group;
    let is_stuck = |partition: &Partition| {
        partition.has_unread_record()
            && partition.readable_of(partition.progress.stalled_samples) >= stall_limit(view, partition)
    };
    let Some(mut stuck) =
        view.select(|partition| is_stuck(partition) || last_crash(view, partition).is_some())
    else {
        return stalled_by_transaction(view);
    };

    // A member that fails on one record also stops in its other partitions, but at later records.
    stuck.sort_by_key(|partition| Reverse((partition.progress.unmoved_samples, partition.age_ms(group.at))));
    let first = *stuck.first()?;
    let crash = stuck.iter().find_map(|partition| last_crash(view, partition));

    let is_commit_overdue = |partition: &&Partition| {
        let samples = partition.readable_of(partition.progress.stalled_samples);
        partition.progress.is_committed_often() || samples >= samples_of(WARNING_TIME, view)
    };
    let is_warning = crash.is_some() || stuck.iter().any(is_commit_overdue);
    let severity = if is_warning { Severity::Warning } else { Severity::Notice };
    let finding = stall_finding(view, &stuck, severity);

    if view.lacks_dead_letter_topic {
        let evidence = "Its dead-letter topic is missing, or does not accept dead letters.";
        let remedy = "A share group stops once a record must go there. Create that topic with \
                      `errors.deadletterqueue.group.enable=true`, or name another with `ottla group alter`.";
        return Some(explain(finding, evidence, remedy));
    }

    if let Some(crash) = crash {
        let evidence = format!(
            "Its members come and go; {} was removed {} ago: {}.",
            client_of(crash.member.as_ref()?),
            duration_ms(group.at - crash.at.0),
            crash.cause.text(),
        );
        let remedy = "The application may crash on a record, and meet it again after each restart. Check its \
                      log for the partition and the offset.";
        return Some(view.with_next_record(explain(finding, &evidence, remedy), first));
    }

    if group.state != "Stable" {
        let evidence = format!("The group is in the state {}.", group.state);
        let remedy = "The group has not finished a rebalance. Its rebalance history shows the members that \
                      caused it; restart a member that does not rejoin.";
        return Some(explain(finding, &evidence, remedy));
    }

    let remedy = if is_warning {
        "The member sends heartbeats, but commits no progress. Check its log and a thread dump for a record \
         that fails repeatedly, a blocked call, a paused partition or failing commits, and restart it if \
         needed."
    } else {
        "If the application commits only about once a minute, nothing is stuck. Otherwise check its log and \
         a thread dump for a record that fails repeatedly, a blocked call or failing commits."
    };
    Some(view.with_next_record(Finding { remedy: remedy.to_owned(), ..finding }, first))
}

/// Finds assigned partitions with records for which the group has never committed an offset.
pub(super) fn uncommitted(view: &GroupView<'_>) -> Option<Finding> {
    if view.group.kind == "share" {
        return None;
    }

    let is_uncommitted = |partition: &Partition| {
        partition.position == Position::None
            && partition.progress.uncommitted_samples >= stall_limit(view, partition)
            && partition.next_record().is_some()
    };
    let readable_samples =
        |partition: &Partition| partition.readable_of(partition.progress.uncommitted_samples);
    let Some(mut stuck) = view.select(|partition| {
        is_uncommitted(partition) && readable_samples(partition) >= stall_limit(view, partition)
    }) else {
        let blocked =
            view.select(|partition| is_uncommitted(partition) && partition.is_blocked_by_transaction())?;
        return Some(explain_by_transaction(uncommitted_finding(view, &blocked, Severity::Notice), &blocked));
    };

    // The first partition decides the severity. So partitions that have received records without a commit
    // come first, and among them the one that has waited longest.
    stuck.sort_by_key(|partition| (!partition.has_grown_uncommitted(), Reverse(readable_samples(partition))));
    let first = *stuck.first()?;

    // A client that starts at the end may commit a partition only once it has received a record from it.
    let is_suspect = view.group.offset_count == 0 || first.has_grown_uncommitted();
    let is_commit_overdue = readable_samples(first) >= samples_of(WARNING_TIME, view);
    let severity = if is_suspect && is_commit_overdue { Severity::Warning } else { Severity::Notice };

    let remedy = "If the application starts at the end of the log, commits rarely, or stores its offsets \
                  elsewhere, nothing is stuck. Otherwise check its log for failing commits, or for an error on \
                  its first record.";
    let finding = Finding { remedy: remedy.to_owned(), ..uncommitted_finding(view, &stuck, severity) };
    Some(view.with_next_record(finding, first))
}

fn samples_of(time: Duration, view: &GroupView<'_>) -> u32 {
    (time.div_duration_f64(view.interval) as u32).clamp(STALL_SAMPLES_MIN, STALL_SAMPLES_MAX)
}

/// Finds stalled partitions in which the group has read everything before an open transaction. That is a
/// notice, because long transactions may be intended. Whether one hangs is up to `hung_transaction`.
fn stalled_by_transaction(view: &GroupView<'_>) -> Option<Finding> {
    let blocked = view.select(|partition| {
        partition.progress.stalled_samples >= stall_limit(view, partition)
            && partition.has_unread_record()
            && partition.is_blocked_by_transaction()
    })?;
    Some(explain_by_transaction(stall_finding(view, &blocked, Severity::Notice), &blocked))
}

/// Returns the last failure of a member, if `partition` is stalled and members have kept trying since its
/// offset stopped.
fn last_crash<'a>(view: &GroupView<'a>, partition: &Partition) -> Option<&'a RebalanceEvent> {
    let progress = &partition.progress;
    let is_stalled = progress.is_subscribed
        && partition.has_unread_record()
        && partition.readable_of(progress.unmoved_samples) >= stall_limit(view, partition);
    if !is_stalled {
        return None;
    }

    let history = view.group.rebalances.as_ref()?;
    let mut joined = Vec::new();
    let mut failures = Vec::new();
    for event in history.events.iter().filter(|event| event.at.0 >= progress.unmoved_since) {
        let Some(member) = &event.member else { continue };
        let has_joined = joined.contains(&&member.id);
        match event.cause {
            RebalanceCause::MemberJoined => joined.push(&member.id),
            // A process that dies remains a member for its session timeout, while its successor has joined.
            RebalanceCause::SessionTimeout if event.member_count > 1 && !view.group.members.is_empty() => {
                failures.push(&**event);
            }
            RebalanceCause::MemberLeft | RebalanceCause::PollTimeout | RebalanceCause::SessionTimeout
                if has_joined =>
            {
                failures.push(&**event);
            }
            _ => {}
        }
    }

    // After a single failure without a successor, the application is simply down.
    let has_retried = failures.len() > 1 || !view.group.members.is_empty();
    let last = *failures.last()?;
    (has_retried && view.is_recent(last)).then_some(last)
}

/// Creates the finding `stalled_consumer`, without a remedy.
fn stall_finding(view: &GroupView<'_>, partitions: &[&Partition], severity: Severity) -> Finding {
    let group = view.group;
    let evidence = list(partitions, |partition| {
        let owner = group.owner(partition).map_or_else(
            || "it has no member at the moment".to_owned(),
            |member| format!("it is assigned to member {}, {}", quote(&member.id), client_of(member)),
        );
        format!(
            "has stayed at offset {} for {}, with {} unread; {owner}",
            partition.position.offset().unwrap_or_default(),
            duration_ms(group.at - partition.progress.unmoved_since),
            format::plural(partition.lag().unwrap_or_default(), "record"),
        )
    });

    let problem = format!("is stalled on {}", format::plural(partitions.len(), "partition"));
    view.finding("stalled_consumer", severity, &problem, evidence, String::new())
        .involving(view.clients_of(partitions))
}

/// Creates the finding `never_committed`, without a remedy.
fn uncommitted_finding(view: &GroupView<'_>, partitions: &[&Partition], severity: Severity) -> Finding {
    let evidence = list(partitions, |partition| {
        let end = partition.range.as_ref().map_or(0, |range| range.end);
        let owner =
            view.group.owner(partition).map(|member| format!("; it is assigned to {}", client_of(member)));
        format!(
            "has {}, and has had no committed offset for at least {}{}",
            format::plural(end.saturating_sub(partition.next_record().unwrap_or(end)), "record"),
            format::duration((view.interval * partition.progress.uncommitted_samples).as_secs_f64()),
            owner.unwrap_or_default(),
        )
    });

    let problem =
        format!("has never committed an offset for {}", format::plural(partitions.len(), "partition"));
    view.finding("never_committed", severity, &problem, evidence, String::new())
        .involving(view.clients_of(partitions))
}

/// Adds the reason for a stall to its finding, and sets the remedy.
fn explain(mut finding: Finding, evidence: &str, remedy: &str) -> Finding {
    finding.evidence.push(evidence.to_owned());
    Finding { remedy: remedy.to_owned(), ..finding }
}

/// Explains a finding by the open transactions in `blocked`. The topics link it to a `hung_transaction`.
fn explain_by_transaction(finding: Finding, blocked: &[&Partition]) -> Finding {
    let mut topics: Vec<_> = blocked.iter().map(|partition| &partition.topic.name).collect();
    topics.sort();
    topics.dedup();

    let evidence = "The unread records follow the start of an open transaction.";
    let remedy = "A consumer with `isolation.level=read_committed` waits until that transaction ends. If the \
                  producer's transactions are meant to last this long, nothing is stuck. Otherwise find the \
                  producer with `ottla txn list`, and let it commit or abort.";
    explain(finding, evidence, remedy)
        .involving(topics.into_iter().map(|name| Subject::Topic(name.to_string())))
}
