//! The findings about brokers that this node has fenced before their sessions had expired.

use ottla_broker::node::status::EarlyFence;
use ottla_metadata::authorizer::AclOperation;
use ottla_protocol::time::Monotonic;
use ottla_reports::format::duration;
use ottla_reports::report::{Finding, Severity, Subject};

use crate::Sources;
use crate::viewer::Viewer;

/// Number of recent false fences of one broker that are a warning.
const FALSE_FENCES_MIN: u32 = 3;

pub(crate) fn findings(sources: &Sources, viewer: &Viewer<'_>) -> Vec<Finding> {
    if viewer.check_cluster(AclOperation::Describe).is_err() {
        return Vec::new();
    }
    let now = sources.host.now().mono;
    sources.node_status().early_fences.iter().map(|fence| finding(fence, now)).collect()
}

fn finding(fence: &EarlyFence, now: Monotonic) -> Finding {
    let EarlyFence { broker, at, silence, returned_at, false_count } = *fence;
    let mut evidence = vec![format!(
        "It had sent no heartbeat and no response for {} ms when it was fenced, {} ago.",
        silence.as_millis(),
        duration(now.since(at).as_secs_f64())
    )];

    let Some(returned_at) = returned_at else {
        return Finding::new(
            "early_fence",
            Severity::Notice,
            Subject::Broker(broker.0),
            format!("Broker {broker} stopped responding, and its partitions got other leaders."),
            evidence,
            "Check whether its machine hung, or lost its power or its network.",
        );
    };

    evidence
        .push(format!("The same process returned {} later.", duration(returned_at.since(at).as_secs_f64())));
    evidence.push(format!(
        "Recent false fences: {false_count}. Each one doubles this broker's detection timeout."
    ));

    Finding::new(
        "false_fence",
        if false_count >= FALSE_FENCES_MIN { Severity::Warning } else { Severity::Notice },
        Subject::Broker(broker.0),
        format!("Broker {broker} was fenced during a pause of its process or its network."),
        evidence,
        "Check its machine for CPU starvation, swapping, and pauses of the virtual machine. If such pauses are \
         normal there, raise `ottla.failure.detection.ms` on that broker.",
    )
}
