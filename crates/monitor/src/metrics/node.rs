//! The series of the control plane and of the process.

use ottla_broker::node::status::NodeStatus;
use ottla_protocol::types::BrokerId;
use rustix::process::{Resource, getrlimit};

use super::{Metric, Writer};
use crate::counters::Reading;
use crate::probes::broker_state;
use crate::{Monitor, budgets, process};

/// Adds the series of `now`. Quantiles and rates cover the time since `window_start`.
pub(super) fn write(out: &mut Writer, monitor: &Monitor, now: &Reading, window_start: &Reading) {
    let status = &now.control_plane.status;
    let roles = monitor.sources.config.node.roles;
    let lag_ms = metadata_lag_ms(monitor, status);
    let applied_offset = now.applied_metadata_offset(&monitor.sources.image()).0;
    out.add(Metric::MetadataLogRepairs, &[], status.counters.metadata_log_repairs);

    if roles.broker {
        out.add(Metric::BrokerState, &[], broker_state(status.state));
        out.add(Metric::BrokerMetadataOffset, &[], applied_offset);
        out.add(Metric::BrokerMetadataLagMs, &[], lag_ms);
        out.add(Metric::BrokerMetadataApplyErrors, &[], 0);
        out.add(Metric::IsrShrinks, &[], status.counters.isr_shrinks);
        out.add(Metric::IsrExpands, &[], status.counters.isr_expands);
    }

    if roles.controller {
        let current = &now.control_plane;
        let start = &window_start.control_plane;
        out.add(Metric::ActiveControllerCount, &[], u8::from(status.is_active_controller));
        out.add(Metric::MetadataErrorCount, &[], 0);
        out.add(Metric::LastAppliedRecordOffset, &[], applied_offset);
        out.add(Metric::LastAppliedRecordLagMs, &[], lag_ms);
        out.add(Metric::UncleanLeaderElections, &[], status.counters.unclean_elections);
        monitor.audit_copier.write_metrics(&monitor.sources, out);
        crate::balancer::write_metrics(monitor, out);
        crate::registry::write_metrics(monitor, out);
        crate::trash::write_metrics(&monitor.sources, out);
        out.add(Metric::EarlyFences, &[], status.counters.early_fences);
        out.add(Metric::FalseFences, &[], status.counters.false_fences);
        out.add_quantiles(Metric::EventQueueTimeMs, &[], &current.queue_time, &start.queue_time);
        out.add_quantiles(
            Metric::EventQueueProcessingTimeMs,
            &[],
            &current.processing_time,
            &start.processing_time,
        );
    }

    write_quorum(out, now, window_start);
    write_process(out, monitor);
    crate::audit_writer::write_metrics(out, &monitor.sources);
    crate::clock::write_metrics(out, &monitor.sources);
    budgets::write_metrics(out, &monitor.sources);
}

/// Returns the age of the node's metadata. Kafka reports the age of the last record, and writes a no-op
/// record twice a second. Ottla writes none, so a response from the leader counts as such a record.
fn metadata_lag_ms(monitor: &Monitor, status: &NodeStatus) -> u128 {
    let now = monitor.sources.host.now();
    match status.quorum.leader_contact_at {
        _ if status.is_active_controller => 0,
        Some(contact) => now.mono.since(contact).as_millis(),
        None => {
            let applied_at = status.last_applied_at.unwrap_or(monitor.traffic.started_at);
            u128::try_from(now.wall.0.saturating_sub(applied_at.0)).unwrap_or(0)
        }
    }
}

fn write_quorum(out: &mut Writer, now: &Reading, window_start: &Reading) {
    let quorum = &now.control_plane.status.quorum;
    let channel = now.control_plane.raft_channel;
    out.add(Metric::RaftCurrentState, &[&quorum.role.name()], 1);
    out.add(Metric::RaftCurrentLeader, &[], quorum.leader.unwrap_or(BrokerId::NONE).0);
    out.add(Metric::RaftCurrentEpoch, &[], quorum.epoch.0);
    out.add(Metric::RaftCurrentVote, &[], quorum.voted_for.unwrap_or(BrokerId::NONE).0);
    out.add(Metric::RaftHighWatermark, &[], quorum.high_watermark.map_or(-1, |offset| offset.0));
    out.add(Metric::RaftLogEndOffset, &[], quorum.log_end_offset.0);

    let end = now.control_plane.status.counters;
    let start = window_start.control_plane.status.counters;
    let seconds = now.at.since(window_start.at).as_secs_f64().max(0.001);
    let increase = |end: u64, start: u64| end.saturating_sub(start) as f64;
    let commits = increase(end.commits, start.commits).max(1.0);
    out.add(Metric::RaftCommitLatencyAvg, &[], increase(end.commit_time_ms, start.commit_time_ms) / commits);
    out.add(
        Metric::RaftAppendRecordsRate,
        &[],
        increase(end.appended_records, start.appended_records) / seconds,
    );
    out.add(
        Metric::RaftFetchRecordsRate,
        &[],
        increase(end.fetched_records, start.fetched_records) / seconds,
    );

    out.add(Metric::RaftChannelRequests, &[], channel.requests);
    out.add(Metric::RaftChannelOutgoingBytes, &[], channel.request_bytes);
    out.add(Metric::RaftChannelResponses, &[], channel.responses);
    out.add(Metric::RaftChannelIncomingBytes, &[], channel.response_bytes);
}

fn write_process(out: &mut Writer, monitor: &Monitor) {
    out.add(Metric::BuildInfo, &[&env!("CARGO_PKG_VERSION")], 1);
    out.add(Metric::ProcessStartTime, &[], monitor.traffic.started_at.0 as f64 / 1000.0);

    if let Some(seconds) = process::cpu_seconds() {
        out.add(Metric::ProcessCpu, &[], seconds);
    }

    if let Some(count) = process::open_descriptor_count() {
        out.add(Metric::ProcessOpenFds, &[], count);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        out.add(Metric::ProcessMaxFds, &[], limit);
    }

    if let Some((resident_bytes, virtual_bytes)) = process::memory_bytes() {
        out.add(Metric::ProcessResidentMemory, &[], resident_bytes);
        out.add(Metric::ProcessVirtualMemory, &[], virtual_bytes);
    }
    if let Some((read_bytes, written_bytes)) = process::disk_bytes() {
        out.add(Metric::DiskReadBytes, &[], read_bytes);
        out.add(Metric::DiskWriteBytes, &[], written_bytes);
    }
}
