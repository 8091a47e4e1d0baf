//! The rule for a client that makes its group rebalance again and again.
//!
//! Member ids change with each join, so a client is identified by its client id and host. Several members may
//! share those, and starting or restarting all of them is not a loop: only memberships that follow each
//! other count. A client may also change its id or host each time, so within a shorter window the memberships
//! of all clients count together.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ottla_coordinator::group::{MemberLabel, RebalanceCause, RebalanceEvent};
use ottla_reports::report::{Finding, Severity};

use super::super::history::BLOCK_SAMPLES;
use super::super::partition::{Partition, Position};
use super::{GroupView, client_of, duration_ms, quote};

/// Number of samples in which the repetitions must occur. By default that is 30 minutes, or six times the
/// default `max.poll.interval.ms`.
const WINDOW_SAMPLES: i64 = 360;
/// The same for the repetitions of different clients. It is too short for several deployments.
const ANY_CLIENT_WINDOW_SAMPLES: i64 = 18;
/// Number of repetitions that make a loop: of a join and a departure, of the replacement of a static member,
/// and of a rebalance that a member requests.
const DEPARTURES_MIN: usize = 3;
const REPLACEMENTS_MIN: usize = 4;
const REQUESTS_MIN: usize = 6;

/// Finds the client with the most repetitions.
pub(super) fn find(view: &GroupView<'_>) -> Option<Finding> {
    let now = view.group.at;
    let history = view.group.rebalances.as_ref()?;
    let interval_ms = i64::from(u32::try_from(view.interval.as_millis()).unwrap_or(u32::MAX));
    let events = history.events.iter().map(|event| &**event);
    let events: Vec<_> = events.filter(|event| now - event.at.0 <= WINDOW_SAMPLES * interval_ms).collect();

    // A shortcut: every kind of loop needs at least this many events.
    if events.len() < REPLACEMENTS_MIN {
        return None;
    }

    let is_falling_behind = view.group.trend.falling_behind_since().is_some();
    let stuck = stuck_partition(view);
    let is_stuck_at = |event: &RebalanceEvent| stuck.is_some_and(|(since, _)| since <= event.at.0);
    let is_behind = |event: &RebalanceEvent| is_falling_behind || is_stuck_at(event);

    let latest_start =
        events.partition_point(|event| now - event.at.0 > ANY_CLIENT_WINDOW_SAMPLES * interval_ms);
    let mut of_any_client = departures(&events[latest_start..], |_| ("", ""), is_behind);
    // A start, a rolling restart and a stop already make two such departures, so this needs a wider margin.
    of_any_client.retain(|repetitions| repetitions.len() > DEPARTURES_MIN);

    let loops = [departures(&events, client_key, is_behind), replacements(&events), requests(&events)]
        .into_iter()
        .flatten();

    let is_ongoing = |repetitions: &Vec<&RebalanceEvent>| {
        let [.., first, _, last] = repetitions.as_slice() else { return false };
        // A loop has ended when three of its latest periods have passed.
        now - last.at.0 <= ((last.at.0 - first.at.0) / 2 * 3).max(i64::from(BLOCK_SAMPLES) * interval_ms)
    };

    let of_one_client = loops.filter(is_ongoing).max_by_key(Vec::len);
    let culprit = if of_one_client.is_some() { "It has" } else { "Short-lived members like it have" };
    let repetitions = of_one_client.or_else(|| of_any_client.into_iter().find(is_ongoing))?;

    let first = repetitions.first()?;
    let last = repetitions.last()?;
    let member = last.member.as_ref()?;
    let mut evidence = vec![
        format!(
            "{culprit} interrupted the group {} times in the last {}; the last cause was: {}.",
            repetitions.len(),
            duration_ms(now - first.at.0),
            last.cause.text()
        ),
        format!("Its last member id was {}, in epoch {}.", quote(&member.id), last.epoch),
    ];
    if view.shows_reasons
        && let Some(reason) = last.reason.as_deref()
    {
        evidence.push(format!("The client's reason was {}.", quote(reason)));
    }

    let problem = format!("rebalances again and again because of {}", client_of(member));
    let mut finding =
        view.finding("rebalance_loop", Severity::Warning, &problem, evidence, remedy(last.cause).to_owned());

    // A whole membership without a commit points to a record on which the client fails.
    if let ([.., previous, _], Some((_, partition))) = (repetitions.as_slice(), stuck)
        && is_stuck_at(previous)
    {
        let name = format!("{}-{}", partition.topic.name, partition.index);
        finding
            .evidence
            .push(format!("The group makes no progress in {name}, so the client may fail on a record."));
        return Some(view.with_next_record(finding, partition));
    }
    Some(finding)
}

/// Returns the partition with unread records that has been subscribed for the longest time without a commit,
/// and the start of that time. Of several, the one with the oldest unread record has stopped the others.
fn stuck_partition<'a>(view: &GroupView<'a>) -> Option<(i64, &'a Partition)> {
    if view.group.kind == "share" {
        return None;
    }

    let since = |partition: &Partition| {
        if partition.is_blocked_by_transaction() {
            return None;
        }

        // A group that has never committed any offset has been stuck from its start.
        if partition.position == Position::None {
            let is_stuck = view.group.offset_count == 0 && partition.next_record().is_some();
            return is_stuck.then_some(i64::MIN);
        }

        let progress = &partition.progress;
        let is_stuck =
            progress.is_subscribed && progress.unmoved_samples > 0 && partition.has_unread_record();
        is_stuck.then_some(progress.unmoved_since)
    };

    view.partitions
        .iter()
        .copied()
        .filter_map(|partition| Some((since(partition)?, partition)))
        .min_by_key(|(since, partition)| (*since, Reverse(partition.age_ms(view.group.at))))
}

fn client_key(member: &MemberLabel) -> (&str, &str) {
    (&member.client_id, &member.host)
}

/// Returns for each client the ends of memberships that began after the previous one had ended.
/// `key_of` identifies a client.
/// `is_behind` returns `true` if the group did not keep up at the time of an event.
fn departures<'a>(
    events: &[&'a RebalanceEvent],
    key_of: fn(&MemberLabel) -> (&str, &str),
    is_behind: impl Fn(&RebalanceEvent) -> bool,
) -> Vec<Vec<&'a RebalanceEvent>> {
    let mut joins = BTreeMap::new();
    // The index of each client's last departure, and its departures.
    let mut clients = BTreeMap::<_, (usize, Vec<_>)>::new();
    for (index, &event) in events.iter().enumerate() {
        let Some(member) = &event.member else { continue };
        let is_departure = match event.cause {
            RebalanceCause::MemberJoined => {
                joins.insert(&member.id, index);
                false
            }
            // A job that runs alone and closes its consumer is harmless while it keeps up. A consumer that
            // keeps its member id did not close: in the consumer protocol that is `max.poll.interval.ms`.
            RebalanceCause::MemberLeft => {
                let has_same_id = |other: &&&RebalanceEvent| {
                    other.member.as_ref().is_some_and(|label| label.id == member.id)
                };
                event.member_count > 1 || is_behind(event) || events.iter().filter(has_same_id).count() > 3
            }
            RebalanceCause::PollTimeout
            | RebalanceCause::SessionTimeout
            | RebalanceCause::RebalanceTimeout
            | RebalanceCause::SyncTimeout => true,
            _ => false,
        };

        if !is_departure {
            continue;
        }

        let Some(&join_index) = joins.get(&member.id) else { continue };
        let (last_index, departures) = clients.entry(key_of(member)).or_default();
        // The memberships of a crash loop overlap until each session times out, so only some of them count.
        if join_index >= *last_index {
            *last_index = index;
            departures.push(event);
        }
    }

    clients
        .into_values()
        .map(|(_, departures)| departures)
        .filter(|departures| departures.len() >= DEPARTURES_MIN)
        .collect()
}

/// Returns the replacements of each static member.
fn replacements<'a>(events: &[&'a RebalanceEvent]) -> Vec<Vec<&'a RebalanceEvent>> {
    let mut instances = BTreeMap::<_, Vec<_>>::new();
    for &event in events.iter().filter(|event| event.cause == RebalanceCause::StaticMemberReplaced) {
        instances.entry(event.member.as_ref().map(|member| &member.instance_id)).or_default().push(event);
    }
    instances.into_values().filter(|events| events.len() >= REPLACEMENTS_MIN).collect()
}

/// Returns each client's requests for a rebalance since the membership last changed. After such a change,
/// cooperative members rejoin once they have revoked their partitions.
fn requests<'a>(events: &[&'a RebalanceEvent]) -> Vec<Vec<&'a RebalanceEvent>> {
    use RebalanceCause::{MemberChanged, MemberRejoined, SubscriptionChanged};
    let is_request = |event: &&&RebalanceEvent| {
        matches!(event.cause, MemberRejoined | SubscriptionChanged | MemberChanged)
    };
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for &event in events.iter().rev().take_while(is_request) {
        members.entry(event.member.as_ref().map(|member| &member.id)).or_default().insert(0, event);
    }
    members.into_values().filter(|events| events.len() >= REQUESTS_MIN).collect()
}

fn remedy(cause: RebalanceCause) -> &'static str {
    match cause {
        RebalanceCause::PollTimeout | RebalanceCause::RebalanceTimeout | RebalanceCause::SyncTimeout => {
            "The client takes too long between two calls of `poll`. Lower `max.poll.records`, raise \
             `max.poll.interval.ms`, or find the call that blocks."
        }
        RebalanceCause::SessionTimeout => {
            "The client's heartbeats stop. Check whether its process crashes, pauses or loses its network. \
             If the pauses are expected, raise its session timeout."
        }
        RebalanceCause::MemberLeft => {
            "The client leaves and joins again. Check whether it exceeds `max.poll.interval.ms`, restarts, \
             or creates a consumer for each task. With `group.instance.id`, a restart causes no rebalance."
        }
        RebalanceCause::StaticMemberReplaced => {
            "Check whether the process restarts repeatedly, or whether two processes have the same \
             `group.instance.id`."
        }
        _ => {
            "The client requests the rebalances. Check whether it calls `subscribe` or `enforceRebalance` \
             repeatedly, or subscribes to a pattern whose topics change often."
        }
    }
}
