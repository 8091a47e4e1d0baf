//! The reduction of findings to one for each cause (docs/design/operations.md#diagnosis).
//!
//! ```text
//! fenced_broker (3) ─┬─► under_replicated (3)
//!                    └─► under_min_isr (orders; involves 3) ──► failing_requests (orders)
//! ```
//!
//! A finding explains another if [`CAUSES`] lists their kinds, and the other involves its subject. No finding
//! is dropped, so a wrong link hides nothing.

use ottla_metadata::topic_name::CONSUMER_OFFSETS;

use crate::health;
use crate::report::{Finding, Subject};

/// Kinds of findings, and the kinds that each of them can explain.
struct Cause {
    kinds: &'static [&'static str],
    effects: &'static [&'static [&'static str]],
}

const DOWN: &[&str] = &["fenced_broker", "unreachable_node"];
const OUTAGE: &[&str] = &["offline_partitions", "under_min_isr"];
const LAGGING: &[&str] = &["under_replicated", "under_min_isr", "slow_requests"];
const SLOW_NODE: &[&str] = &["overloaded_broker", "slow_follower", "missing_voter", "stale_samples"];
const FAILURES: &[&str] = &["failing_requests", "stopped_writes"];
const NO_PROGRESS: &[&str] = &["stalled_consumer", "never_committed", "slow_consumer"];

/// The causes, deepest first. A kind is listed as an effect only in rows above the row in which it is a
/// cause, so no finding can explain itself through others. A client's own mistake is never listed as an
/// effect, because it remains when the cluster has recovered.
const CAUSES: &[Cause] = &[
    Cause {
        kinds: &["no_controller"],
        effects: &[DOWN, FAILURES, &["missing_voter", "slow_requests", "balancer_failing"]],
    },
    Cause { kinds: DOWN, effects: &[OUTAGE, LAGGING, SLOW_NODE, FAILURES, &["early_fence"]] },
    Cause {
        kinds: &["disk_offline", "disk_stalled", "disk_full", "missing_log_dir"],
        effects: &[OUTAGE, LAGGING, SLOW_NODE, FAILURES, &["slow_disk"]],
    },
    Cause { kinds: &["election_waiting"], effects: &[OUTAGE, FAILURES] },
    Cause { kinds: &["slow_disk"], effects: &[LAGGING, SLOW_NODE, FAILURES] },
    Cause { kinds: &["overloaded_broker"], effects: &[LAGGING, &["slow_follower", "stale_samples"]] },
    Cause { kinds: &["slow_follower"], effects: &[LAGGING, FAILURES] },
    Cause { kinds: &["under_replicated"], effects: &[&["under_min_isr"]] },
    Cause {
        kinds: OUTAGE,
        effects: &[
            FAILURES,
            NO_PROGRESS,
            &["slow_requests", "delay_late", "mirror_lagging", "table_failing"],
        ],
    },
    Cause {
        kinds: &["remote_reads_failing", "unreadable_record", "corrupt_log"],
        effects: &[FAILURES, NO_PROGRESS],
    },
    Cause { kinds: &["certificate_expired"], effects: &[&["failed_handshakes", "stopped_writes"]] },
    Cause { kinds: &["listener_full", "wrong_advertised_address"], effects: &[&["stopped_writes"]] },
    Cause { kinds: &["rebalance_loop"], effects: &[NO_PROGRESS, &["inactive_group"]] },
    Cause {
        kinds: &["hung_transaction", "stuck_rebalance", "dead_letters_blocked", "throttled_client"],
        effects: &[NO_PROGRESS],
    },
];

/// Moves each finding that another explains into the `effects` of its deepest cause, which gets the highest
/// severity among them. Returns the remaining findings, most severe first.
#[must_use]
pub fn fold_effects(mut findings: Vec<Finding>) -> Vec<Finding> {
    health::sort(&mut findings);
    let direct_causes = direct_causes(&findings);

    // Follow the chain of causes from each finding to its end, the root. A finding without a cause is a root.
    let mut effects = vec![Vec::new(); findings.len()];
    let mut roots = Vec::new();
    for (index, finding) in findings.into_iter().enumerate() {
        let chain = std::iter::successors(direct_causes[index], |cause| direct_causes[*cause]);
        match chain.last() {
            Some(root) => effects[root].push(finding),
            None => roots.push((index, finding)),
        }
    }

    let mut folded = Vec::new();
    for (index, mut root) in roots {
        root.effects.append(&mut effects[index]);
        root.severity = root.effects.iter().map(|effect| effect.severity).fold(root.severity, Ord::max);
        folded.push(root);
    }

    health::sort(&mut folded);
    folded
}

/// Returns, for each finding, the index of the one that explains it. Of several, the deepest is chosen.
fn direct_causes(findings: &[Finding]) -> Vec<Option<usize>> {
    let mut causes = vec![None; findings.len()];

    for row in CAUSES {
        for (index, cause) in findings.iter().enumerate() {
            if !row.kinds.contains(&cause.kind.as_str()) {
                continue;
            }

            for (effect, known_cause) in findings.iter().zip(&mut causes) {
                if known_cause.is_none() && row.can_explain(&effect.kind) && reaches(cause, effect) {
                    *known_cause = Some(index);
                }
            }
        }
    }

    // The brokers share one bucket, so the first that cannot read it stands for the others.
    let mut readers = (0..findings.len()).filter(|index| findings[*index].kind == "remote_reads_failing");
    let first = readers.next();
    for other in readers {
        causes[other] = first;
    }

    causes
}

impl Cause {
    fn can_explain(&self, kind: &str) -> bool {
        self.effects.iter().any(|kinds| kinds.contains(&kind))
    }
}

/// Returns `true` if `cause` affects a resource that `effect` is about.
fn reaches(cause: &Finding, effect: &Finding) -> bool {
    if involves(effect, &cause.subject) {
        return true;
    }

    // A broker's problem reaches a group through the topics that it names. A common topic does not link two
    // brokers, because most brokers have one.
    let mut topics = cause.related.iter().filter(|subject| matches!(subject, Subject::Topic(_)));
    matches!(effect.subject, Subject::Group(_)) && topics.any(|topic| involves(effect, topic))
}

/// Returns `true` if `finding` is about `subject`, or about a resource that depends on it.
fn involves(finding: &Finding, subject: &Subject) -> bool {
    if finding.subject == *subject || finding.related.contains(subject) {
        return true;
    }

    match subject {
        Subject::Cluster => true,
        Subject::Topic(topic) if topic == CONSUMER_OFFSETS => matches!(finding.subject, Subject::Group(_)),
        Subject::Topic(topic) => finding.record.as_ref().is_some_and(|record| record.topic == *topic),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Severity;

    /// Parses `KIND SUBJECT RELATED...`, in which a number is a broker, `*` the cluster, `g` a group, and
    /// `@NAME` a client.
    fn finding(line: &str) -> Finding {
        let (kind, names) = line.split_once(' ').unwrap();
        let mut subjects = names.split(' ').map(|name| match name {
            "*" => Subject::Cluster,
            "g" => Subject::Group(name.to_owned()),
            _ if name.starts_with('@') => Subject::Client(name.to_owned()),
            _ => name.parse().map_or_else(|_| Subject::Topic(name.to_owned()), Subject::Broker),
        });
        let severity = if OUTAGE.contains(&kind) { Severity::Critical } else { Severity::Warning };

        Finding::new(kind, severity, subjects.next().unwrap(), line, Vec::new(), "").involving(subjects)
    }

    /// Returns each remaining finding with its severity and its number of effects.
    fn check(lines: &str) -> Vec<String> {
        let folded = fold_effects(lines.split("; ").map(finding).collect());
        folded
            .iter()
            .map(|root| format!("{:?} {} +{}", root.severity, root.summary, root.effects.len()))
            .collect()
    }

    #[test]
    fn broker_that_is_down_is_one_finding_with_the_highest_severity() {
        let lines = "failing_requests a 1; under_min_isr a 3; offline_partitions __consumer_offsets 3; \
                     stalled_consumer g; missing_voter * 3; under_replicated 3; early_fence 3; fenced_broker 3";
        assert_eq!(check(lines), ["Critical fenced_broker 3 +7"]);
    }

    #[test]
    fn stopped_writes_are_an_effect_of_their_own_broker_only() {
        assert_eq!(check("stopped_writes 3 a; fenced_broker 3"), ["Warning fenced_broker 3 +1"]);
        assert_eq!(check("stopped_writes 3 a; slow_disk 2 a").len(), 2);
    }

    #[test]
    fn deepest_cause_explains_the_others() {
        assert_eq!(check("slow_requests 1 a 3; slow_follower 3; slow_disk 3"), ["Warning slow_disk 3 +2"]);
        assert_eq!(
            check("unreachable_node 2; fenced_broker 3; no_controller *"),
            ["Warning no_controller * +2"]
        );
    }

    #[test]
    fn finding_of_another_resource_or_an_unlisted_kind_remains() {
        for other in
            ["under_replicated 2", "failing_requests a 1", "stalled_consumer g a", "denied_requests a 3"]
        {
            assert_eq!(check(&format!("fenced_broker 3; {other}")).len(), 2, "{other}");
        }
    }

    #[test]
    fn common_topic_links_a_broker_to_a_group_but_not_to_another_broker() {
        assert_eq!(check("remote_reads_failing 1 a; stalled_consumer g a").len(), 1);
        assert_eq!(check("slow_disk 1 a; overloaded_broker 2 a").len(), 2);
    }

    #[test]
    fn unreadable_bucket_is_one_finding_for_all_brokers() {
        let lines = "remote_reads_failing 1 a; remote_reads_failing 2 b; stalled_consumer g b";
        assert_eq!(check(lines), ["Warning remote_reads_failing 1 a +2"]);
    }

    #[test]
    fn throttled_client_explains_only_the_groups_in_which_it_makes_no_progress() {
        for kind in NO_PROGRESS {
            assert_eq!(
                check(&format!("{kind} g @a; throttled_client @a")),
                ["Warning throttled_client @a +1"]
            );
            assert_eq!(check(&format!("{kind} g @b; throttled_client @a")).len(), 2);
        }
    }

    #[test]
    fn group_that_is_empty_between_two_crashes_is_an_effect_of_its_loop() {
        assert_eq!(check("inactive_group g; rebalance_loop g"), ["Warning rebalance_loop g +1"]);
    }

    #[test]
    fn table_has_no_cycle() {
        for (index, row) in CAUSES.iter().enumerate() {
            for kind in row.kinds {
                assert!(!CAUSES[index..].iter().any(|later| later.can_explain(kind)), "{kind}");
            }
        }
    }
}
