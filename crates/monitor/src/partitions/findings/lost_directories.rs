//! The rule for partitions whose only current replica is in a log directory that their broker does not have.

use std::collections::BTreeSet;

use ottla_protocol::types::{BrokerId, DirectoryId};
use ottla_reports::health::affected::Affected;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::viewer::Viewer;

pub(super) fn finding(node: BrokerId, viewer: &Viewer<'_>) -> Option<Finding> {
    let broker = viewer.image.cluster.broker(node)?;

    let mut affected = Affected::default();
    let mut ids = BTreeSet::new();
    for topic in viewer.image.topics.iter().filter(|topic| viewer.sees_topic(&topic.name)) {
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| partition.depends_on(node))
        {
            if let Some(id) =
                partition.directory(node).filter(|id| *id != DirectoryId::LOST && !broker.has_online_dir(*id))
            {
                affected.add(Some(&topic.name), *index);
                ids.insert(id.to_string());
            }
        }
    }
    if affected.is_empty() {
        return None;
    }

    let ids = ids.into_iter().collect::<Vec<_>>().join(",");
    Some(Finding {
        kind: "missing_log_dir".to_owned(),
        severity: Severity::Critical,
        subject: Subject::Broker(node.0),
        summary: format!(
            "The only current replicas of {} are in a log directory of broker {node} that is missing or has failed.",
            affected.total()
        ),
        evidence: vec![affected.evidence(), format!("The directory id is {ids}.")],
        remedy: format!(
            "Mount the disk, check `log.dirs`, and restart the broker. If the disk is lost, give its records up with \
             `ottla broker alter {node} --set ottla.lost.log.dir.ids={ids}`, and restart the broker; the partitions \
             without another replica then begin again at offset 0."
        ),
        record: None,
        related: Vec::new(),
        effects: Vec::new(),
    })
}
