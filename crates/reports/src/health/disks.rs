//! The rules for log directories that are offline, stalled, full, almost full or filling up.

use std::cmp::Reverse;

use ottla_protocol::types::BrokerId;

use super::{Disk, SUBJECTS_MAX, TopicSize};
use crate::format::{byte_rate, bytes, duration, shell_word};
use crate::report::{Finding, Severity, Subject};

/// A disk that will be full within this number of samples gets a warning: 6 hours at the default interval.
const WARNING_SAMPLES: u32 = 4_320;
/// The number of samples within which it is critical: 30 minutes at the default interval.
const CRITICAL_SAMPLES: u32 = 360;
/// Maximum number of topics that are named for one directory.
const TOPICS_MAX: usize = 3;

/// Returns one finding for each kind of problem that the broker's directories have.
pub(super) fn of_broker(id: BrokerId, disks: &[Disk]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for finding in disks.iter().filter_map(|disk| of_disk(id, disk)) {
        match findings.iter_mut().find(|other| other.kind == finding.kind) {
            Some(same) => {
                same.severity = same.severity.max(finding.severity);
                same.evidence.extend(finding.evidence);
                same.evidence.truncate(SUBJECTS_MAX);
            }
            None => findings.push(finding),
        }
    }
    findings
}

/// Returns the finding for the worst problem of one log directory. The checks are in the order of urgency.
fn of_disk(id: BrokerId, disk: &Disk) -> Option<Finding> {
    let Disk { report, reserve, .. } = disk;
    let finding = |kind: &str, severity, problem: &str, evidence: String, remedy: &str| Finding {
        kind: kind.to_owned(),
        severity,
        subject: Subject::Broker(id.0),
        summary: format!("A log directory of broker {id} {problem}."),
        evidence: vec![format!("{} {evidence}.", report.path)],
        remedy: remedy.to_owned(),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    };

    if report.is_offline() {
        let evidence = "has failed, and its replicas are offline".to_owned();
        let remedy =
            "Find the error in the broker's log, mount, repair or replace the disk, and restart the broker.";
        return Some(finding("disk_offline", Severity::Critical, "is offline", evidence, remedy));
    }

    if disk.is_stalled {
        let evidence = "has an operation that is overdue, and rejects writes until it completes".to_owned();
        let remedy = "Check the disk and the kernel's log. The directory recovers when the disk does.";
        return Some(finding("disk_stalled", Severity::Critical, "does not respond", evidence, remedy));
    }

    // The remaining problems concern space. Their findings also name the largest topics.
    let of_space = |kind, severity, problem: &str, details: String| {
        let free = bytes(report.free_bytes);
        let total = bytes(report.total_bytes);
        let mut topics: Vec<_> = disk.topics.iter().filter(|topic| topic.size_bytes > 0).collect();
        topics.sort_by_key(|topic| (Reverse(topic.size_bytes), &topic.name));

        let space = format!("has {free} free of {total}{details}");
        let mut finding = finding(kind, severity, problem, space, &space_remedy(disk, &topics));
        finding.evidence.push(contents(disk, &topics));
        Some(finding)
    };

    if disk.is_full() {
        let details = format!(", and produced records must leave {}", bytes(*reserve));
        return of_space("disk_full", Severity::Critical, "is full", details);
    }

    if let Some((seconds, rate)) = report.seconds_until_full.zip(disk.shrink_rate) {
        let is_within = |samples| seconds <= (disk.sample_interval * samples).as_secs_f64();
        if is_within(WARNING_SAMPLES) {
            let severity = if is_within(CRITICAL_SAMPLES) { Severity::Critical } else { Severity::Warning };
            let details = format!(", which keeps shrinking by {}", byte_rate(rate));
            return of_space(
                "disk_filling",
                severity,
                &format!("will be full in {}", duration(seconds)),
                details,
            );
        }
    }

    if !disk.is_almost_full() {
        return None;
    }

    // Rounded up, as by `df`.
    let percent = (u128::from(disk.used_bytes()) * 100).div_ceil(report.total_bytes.into());
    of_space(
        "disk_almost_full",
        Severity::Warning,
        &format!("is on a disk that is {percent}% full"),
        String::new(),
    )
}

/// Returns a sentence about the logs in the directory. `topics` has the largest first.
fn contents(disk: &Disk, topics: &[&TopicSize]) -> String {
    let named =
        topics.iter().take(TOPICS_MAX).map(|topic| format!("{} ({})", topic.name, bytes(topic.size_bytes)));
    let largest = match named.collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [only] => format!("; the largest topic is {only}"),
        all => format!("; the largest topics are {}", all.join(", ")),
    };
    format!("Its logs take {}{largest}.", bytes(disk.report.log_bytes))
}

/// Returns the ways to free space. `topics` has the largest first.
fn space_remedy(disk: &Disk, topics: &[&TopicSize]) -> String {
    let other_files = if disk.report.log_bytes < disk.used_bytes() / 2 {
        "Most of the used space is not in this directory's logs, so first look for other files on the disk. "
    } else {
        ""
    };

    // The command names the largest topic that has such a config, and whose name is safe to paste.
    let retention = match topics.iter().find_map(|topic| shell_word(&topic.name).zip(topic.retention_key)) {
        Some((topic, key)) => format!("`ottla topic alter {topic} --set {key}=AGE`"),
        None => "`ottla topic alter TOPIC --set retention.ms=AGE` (for a tiered topic, lower \
                 `local.retention.ms` instead)"
            .to_owned(),
    };

    let delay = if disk.is_full() { "within seconds" } else { "within 6 minutes by default" };
    format!(
        "{other_files}Enlarge the disk, add a broker and run `ottla cluster rebalance`, or keep fewer records with \
         {retention}. That deletes each segment whose records are all older than AGE, {delay}. Give AGE a \
         unit, as in 3d: a plain number is in milliseconds."
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::DiskReport;

    fn disk(free_bytes: u64, seconds_until_full: Option<f64>) -> Disk {
        let report = DiskReport { total_bytes: 1_000, free_bytes, seconds_until_full, ..Default::default() };
        Disk {
            report,
            reserve: 50,
            shrink_rate: seconds_until_full.map(|_| 1.0),
            sample_interval: std::time::Duration::from_secs(5),
            ..Default::default()
        }
    }

    fn check(disks: &[Disk]) -> Vec<(String, Severity, usize)> {
        let findings = of_broker(BrokerId(1), disks);
        findings.into_iter().map(|it| (it.kind, it.severity, it.evidence.len())).collect()
    }

    #[test]
    fn severity_follows_the_time_until_full_and_disks_with_the_same_problem_share_a_finding() {
        let hours = disk(500, Some(7_200.0));
        let minutes = disk(500, Some(600.0));
        assert_eq!(check(&[disk(100, None), disk(500, Some(86_400.0)), Disk::default()]), []);
        assert_eq!(check(std::slice::from_ref(&hours)), [("disk_filling".into(), Severity::Warning, 2)]);
        assert_eq!(check(&[hours, minutes]), [("disk_filling".into(), Severity::Critical, 4)]);
        assert_eq!(check(&[disk(50, Some(0.0))]), [("disk_full".into(), Severity::Critical, 2)]);
        let stalled = Disk { is_stalled: true, ..disk(500, None) };
        assert_eq!(check(&[stalled]), [("disk_stalled".into(), Severity::Critical, 1)]);
    }

    #[test]
    fn disk_is_almost_full_from_its_threshold_and_the_remedy_skips_compacted_topics() {
        let at = |free_bytes, percent| Disk { warning_percent: Some(percent), ..disk(free_bytes, None) };
        assert_eq!(
            check(&[at(151, 85), at(60, 100), Disk { warning_percent: Some(85), ..Disk::default() }]),
            []
        );
        let topic = |name: &str, size_bytes, retention_key| TopicSize {
            name: name.into(),
            size_bytes,
            retention_key,
        };
        let topics = vec![topic("orders", 300, Some("retention.ms")), topic("accounts", 500, None)];
        let finding = of_broker(BrokerId(1), &[Disk { topics, ..at(150, 85) }]).remove(0);
        assert_eq!(finding.summary, "A log directory of broker 1 is on a disk that is 85% full.");
        assert!(finding.evidence[1].ends_with("are accounts (500 B), orders (300 B)."), "{finding:?}");
        assert!(finding.remedy.contains("a plain number is in milliseconds"), "{finding:?}");
        assert!(finding.remedy.contains("`ottla topic alter orders --set retention.ms=AGE`"), "{finding:?}");
    }
}
