//! The rules for log directories that are offline, stalled, full or filling up.

use ottla_protocol::types::BrokerId;

use super::{Disk, SUBJECTS_MAX};
use crate::format::{byte_rate, bytes, duration};
use crate::report::{Finding, Severity, Subject};

/// A disk that will be full within this number of samples gets a warning: 6 hours at the default interval.
const WARNING_SAMPLES: u32 = 4_320;
/// The number of samples within which it is critical: 30 minutes at the default interval.
const CRITICAL_SAMPLES: u32 = 360;

const FREE_SPACE: &str = "Enlarge the disk, lower `retention.ms` or `retention.bytes` of the largest topics \
                          (`local.retention.ms` or `local.retention.bytes` if they are tiered), or \
                          add a broker and run `ottla cluster rebalance`.";

/// Returns one finding for each kind of problem that the broker's directories have.
pub(super) fn of_broker(id: BrokerId, disks: &[Disk]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for finding in disks.iter().filter_map(|disk| of_disk(id, disk)) {
        match findings.iter_mut().find(|it| it.kind == finding.kind) {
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

fn of_disk(id: BrokerId, disk: &Disk) -> Option<Finding> {
    let Disk { report, reserve, .. } = disk;
    let finding = |kind: &str, severity, problem: &str, evidence: String, remedy: &str| Finding {
        kind: kind.to_owned(),
        severity,
        subject: Subject::Broker(id.0),
        summary: format!("A log directory of broker {id} {problem}."),
        evidence: vec![format!("{} {evidence}.", report.path)],
        remedy: remedy.to_owned(),
    };
    if report.is_offline {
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
    let space = format!("has {} free of {}", bytes(report.free_bytes), bytes(report.total_bytes));
    // The shards reject writes a little above the reserve too, until an eighth more is free again.
    if report.total_bytes > 0 && report.free_bytes <= reserve + reserve / 8 {
        let evidence = format!("{space}, and produced records must leave {}", bytes(*reserve));
        return Some(finding("disk_full", Severity::Critical, "is full", evidence, FREE_SPACE));
    }
    let (seconds, rate) = report.seconds_until_full.zip(disk.shrink_rate)?;
    let is_within = |samples| seconds <= (disk.sample_interval * samples).as_secs_f64();
    let severity = if is_within(CRITICAL_SAMPLES) { Severity::Critical } else { Severity::Warning };
    let evidence = format!("{space}, which keeps shrinking by {}", byte_rate(rate));
    let problem = format!("will be full in {}", duration(seconds));
    is_within(WARNING_SAMPLES).then(|| finding("disk_filling", severity, &problem, evidence, FREE_SPACE))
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
        let (hours, minutes) = (disk(500, Some(7_200.0)), disk(500, Some(600.0)));
        assert_eq!(check(&[disk(100, None), disk(500, Some(86_400.0)), Disk::default()]), []);
        assert_eq!(check(std::slice::from_ref(&hours)), [("disk_filling".into(), Severity::Warning, 1)]);
        assert_eq!(check(&[hours, minutes]), [("disk_filling".into(), Severity::Critical, 2)]);
        assert_eq!(check(&[disk(50, Some(0.0))]), [("disk_full".into(), Severity::Critical, 1)]);
        let stalled = Disk { is_stalled: true, ..disk(500, None) };
        assert_eq!(check(&[stalled]), [("disk_stalled".into(), Severity::Critical, 1)]);
    }
}
