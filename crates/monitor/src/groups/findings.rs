//! The diagnosis of groups. Each rule is a pure function of one group in the latest sample.

mod progress;
mod rebalance_loop;
mod retention;
mod stall;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_coordinator::group::{MemberLabel, RebalanceEvent};
use ottla_metadata::config::is_service_id;
use ottla_metadata::config::queues::REDRIVE_GROUP_SUFFIX;
use ottla_metadata::config::validate::is_true;
use ottla_metadata::image::ConfigResource;
use ottla_reports::format;
use ottla_reports::format::shell_word;
use ottla_reports::report::{Finding, RecordLocation, Severity, Subject};

use super::Groups;
use super::group::{Group, TotalLag};
use super::partition::{Partition, Position};
use super::queries::visible_partitions;
use crate::Monitor;
use crate::queue_state::{dead_letters_without_copies, is_copy_denied};
use crate::viewer::Viewer;

/// Maximum number of findings of one kind. The most severe ones are reported, and then those with most lag.
const FINDINGS_MAX: usize = 50;
/// Maximum number of items that a finding lists.
const LISTED_MAX: usize = 5;
/// Number of samples for which a departure or a commit is recent: five minutes by default.
const RECENT_SAMPLES: u32 = 60;

/// The findings of one kind.
#[derive(Default)]
struct RankedFindings {
    /// Number of findings, including those that are not kept.
    count: usize,
    /// Up to [`FINDINGS_MAX`] findings with the lag of their group in records, by descending severity and
    /// lag.
    first: Vec<(Finding, Option<u64>)>,
}

impl RankedFindings {
    fn add(&mut self, finding: Finding, lag: Option<u64>) {
        let rank = self
            .first
            .partition_point(|(other, other_lag)| (other.severity, *other_lag) >= (finding.severity, lag));
        self.first.insert(rank, (finding, lag));
        self.first.truncate(FINDINGS_MAX);
        self.count += 1;
    }
}

/// A group as one viewer sees it.
struct GroupView<'a> {
    group: &'a Group,
    /// The partitions that the viewer may describe.
    partitions: Vec<&'a Partition>,
    /// `true` if the viewer may see the reasons that clients send, which can name any topic.
    shows_reasons: bool,
    /// `true` if its dead-letter topic does not exist or does not accept dead letters, which stops a group.
    lacks_dead_letter_topic: bool,
    interval: Duration,
}

impl Groups {
    pub fn findings(&self, monitor: &Monitor, viewer: &Viewer<'_>) -> Vec<Finding> {
        let Some(sample) = self.latest() else { return Vec::new() };

        // Each finding has a copy of its group's id, so the surplus is dropped at once, and not at the end.
        let mut by_kind = BTreeMap::<String, RankedFindings>::new();
        for group in sample
            .coordinated(&viewer.image)
            .filter(|group| !group.is_outdated && !is_service_id(&group.id) && viewer.sees_group(&group.id))
        {
            let partitions = visible_partitions(group, viewer);

            let is_enabled = |topic| {
                let configs = viewer.image.configs.get(&ConfigResource::topic(topic));
                configs
                    .and_then(|configs| configs.get("errors.deadletterqueue.group.enable"))
                    .is_some_and(|value| is_true(value))
            };
            let lacks_dead_letter_topic = group.kind == "share"
                && viewer.image.configs.dead_letter_topic(&group.id).is_some_and(|topic| !is_enabled(topic));

            let authorizer = &monitor.sources.config.authorizer;
            let denied = partitions.iter().find(|partition| {
                group.kind == "share"
                    && is_copy_denied(authorizer, &viewer.image, &group.id, &partition.topic.name)
            });
            let without_copies =
                denied.map(|partition| dead_letters_without_copies(&group.id, &partition.topic.name));

            let view = GroupView {
                group,
                partitions,
                shows_reasons: viewer.sees_all(),
                lacks_dead_letter_topic,
                interval: sample.interval,
            };

            for finding in view.findings().chain(without_copies) {
                let lag = TotalLag::of(view.partitions.iter().copied(), group.at).records;
                by_kind.entry(finding.kind.clone()).or_default().add(finding, lag);
            }
        }

        let mut findings = Vec::new();
        for RankedFindings { count, first } in by_kind.into_values() {
            findings.extend(first.into_iter().map(|(finding, _)| finding));
            if count > FINDINGS_MAX
                && let Some(last) = findings.last_mut()
            {
                let others = format::plural(count - FINDINGS_MAX, "more group");
                last.evidence.push(format!("The same applies to {others} of this coordinator."));
            }
        }
        findings
    }
}

impl<'a> GroupView<'a> {
    fn findings(&self) -> impl Iterator<Item = Finding> + use<> {
        let mut findings = Vec::new();

        // The group of a redrive has a member only during a run, and lags in between. Its deletion, which is
        // the remedy for an inactive group, would make the next run repeat finished jobs.
        if !self.group.id.ends_with(REDRIVE_GROUP_SUFFIX) {
            findings.extend([
                stall::stalled(self),
                stall::uncommitted(self),
                progress::inactive(self),
                progress::slow(self),
                rebalance_loop::find(self).or_else(|| progress::stuck_rebalance(self)),
            ]);
        }

        findings.extend([retention::at_risk(self), retention::lost(self)]);
        findings.into_iter().flatten()
    }

    /// Returns the partitions that match, largest lag first, or `None` if there are none.
    fn select(&self, is_wanted: impl Fn(&Partition) -> bool) -> Option<Vec<&'a Partition>> {
        let mut selected: Vec<_> =
            self.partitions.iter().copied().filter(|partition| is_wanted(partition)).collect();
        selected.sort_by_key(|partition| Reverse(partition.lag()));
        (!selected.is_empty()).then_some(selected)
    }

    fn milliseconds_of(&self, samples: u32) -> i64 {
        i64::try_from((self.interval * samples).as_millis()).unwrap_or(i64::MAX)
    }

    fn is_recent(&self, event: &RebalanceEvent) -> bool {
        self.group.at - event.at.0 < self.milliseconds_of(RECENT_SAMPLES)
    }

    /// Returns the departure of the last member, if the group has had no members since a recent time.
    fn recent_departure(&self) -> Option<&'a RebalanceEvent> {
        let events = &self.group.rebalances.as_ref()?.events;
        let last = events.iter().rfind(|event| event.member.is_some())?;
        (self.group.members.is_empty() && self.is_recent(last)).then_some(&**last)
    }

    /// Returns a sentence with the command that deletes the group, or nothing if the group is in use.
    /// Consumers that assign their own partitions, as Flink's do, are not members, but they commit.
    fn deletion_advice(&self) -> String {
        let has_recent_commit = self.group.partitions.iter().any(|partition| {
            partition.progress.samples_since_commit.is_some_and(|samples| samples < RECENT_SAMPLES)
        });
        if !self.group.members.is_empty() || self.recent_departure().is_some() || has_recent_commit {
            return String::new();
        }

        let id = group_word(&self.group.id);
        format!(" If the group is no longer needed, remove it with `ottla group delete {id}`.")
    }

    /// Returns the clients to which the listed ones of `partitions` are assigned. They link a lack of
    /// progress to a `throttled_client`.
    fn clients_of(&self, partitions: &[&Partition]) -> Vec<Subject> {
        let owners = partitions.iter().take(LISTED_MAX).filter_map(|partition| self.group.owner(partition));
        let mut clients: Vec<_> =
            owners.map(|member| Subject::Client(member.client_id.to_string())).collect();
        clients.sort();
        clients.dedup();
        clients
    }

    /// Creates a finding. `problem` completes a sentence that starts with the group.
    fn finding(
        &self,
        kind: &str,
        severity: Severity,
        problem: &str,
        evidence: Vec<String>,
        remedy: String,
    ) -> Finding {
        let id = &self.group.id;
        let summary = format!("Group {} {problem}.", quote(id));
        Finding {
            kind: kind.to_owned(),
            severity,
            subject: Subject::Group(id.to_string()),
            summary,
            evidence,
            remedy,
            record: None,
            related: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Adds the next record of `partition` to a finding, with the command that shows it. A warning also gets
    /// the command that skips it; with a notice, the record is probably valid.
    fn with_next_record(&self, mut finding: Finding, partition: &Partition) -> Finding {
        let Some(offset) = partition.next_record() else { return finding };

        let topic = topic_word(partition);
        let index = partition.index;
        finding.remedy += &format!(
            " `ottla consume {topic} --partition {index} --from {offset} --count 1` shows the record at which the \
             group waits."
        );

        // The delivery limit of a share group skips a record that keeps failing.
        if self.group.kind != "share" && finding.is_problem() {
            finding.remedy += &format!(
                " To skip it, stop the group's consumers, run `{}`, and start them again.",
                self.reset_command(&format!("--topic {topic}:{index} --to-offset {}", offset + 1))
            );
            if partition.position == Position::None {
                finding.remedy += " Do not do that if the consumers start at the end (`auto.offset.reset=latest`, \
                                   the default): they would then process the whole partition.";
            }
        }

        let record = RecordLocation { topic: partition.topic.name.to_string(), partition: index, offset };
        Finding { record: Some(record), ..finding }
    }

    /// Returns `ottla group reset` with `options`. It waits longer than the default session timeout, for
    /// which a killed consumer remains a member.
    fn reset_command(&self, options: &str) -> String {
        format!("ottla group reset {} {options} --wait 2m", group_word(&self.group.id))
    }
}

/// Returns a group's id as a word of a command, or a placeholder if it is not safe to paste.
pub(crate) fn group_word(id: &str) -> String {
    Some(id).filter(|id| id.len() <= 255).and_then(shell_word).unwrap_or_else(|| "GROUP".to_owned())
}

fn topic_word(partition: &Partition) -> String {
    shell_word(&partition.topic.name).unwrap_or_else(|| "TOPIC".to_owned())
}

/// Returns one sentence for each of the first partitions, and one for the rest.
fn list(partitions: &[&Partition], describe: impl Fn(&Partition) -> String) -> Vec<String> {
    let mut sentences = Vec::new();
    for partition in partitions.iter().take(LISTED_MAX) {
        let description = describe(partition);
        sentences.push(format!("Partition {}-{} {description}.", partition.topic.name, partition.index));
    }

    if partitions.len() > LISTED_MAX {
        let others = format::plural(partitions.len() - LISTED_MAX, "more partition");
        sentences.push(format!("The same applies to {others}."));
    }
    sentences
}

/// Returns a client's text in quotes, shortened, and without control characters or markup.
pub(crate) fn quote(text: &str) -> String {
    let safe = ottla_coordinator::group::shorten(text, 255)
        .replace(|character: char| character.is_control() || character == '`', "?");
    format!("\"{safe}\"")
}

fn client_of(member: &MemberLabel) -> String {
    format!("client {} on {}", quote(&member.client_id), member.host)
}

fn duration_ms(milliseconds: i64) -> String {
    format::duration(milliseconds.max(0) as f64 / 1e3)
}
