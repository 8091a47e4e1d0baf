//! The synchronization of everything but records: topics and their configs, group offsets, ACLs and schemas
//! (docs/design/structure.md#services).
//!
//! A round compares both clusters, and changes what differs. Its functions are `async` only to state the
//! order of their requests: every effect is a method of the [`Host`], so the server and the simulator run the
//! same decisions. The controller and the coordinators refuse a late change of a promoted topic, and the
//! requests of an earlier synchronizer epoch.

mod acls;
mod cluster;
mod delays;
mod ends;
mod epoch;
mod group_configs;
mod group_defaults;
mod host;
mod limits;
mod links;
mod losses;
mod min_isr;
mod offsets;
mod promotion;
mod retention;
mod round;
mod starts;
mod surplus;
mod topic_features;
pub mod topics;

use std::time::Duration;

use ottla_metadata::image::MetadataImage;
use ottla_metadata::inventory::{Remark, StateKind, Verdict, Verdicts};
use ottla_protocol::time::Monotonic;
use ottla_protocol::types::BrokerId;

pub use self::cluster::{Cluster, Committed, Group, Metadata, Position, ShareOffset, To, Topic};
use self::ends::Coverage;
pub use self::group_configs::DEAD_LETTERS_LEVEL;
pub use self::host::{
    Api, Call, Host, Pending, Refusal, Reply, SchemaImport, Side, Transport, check, code_of,
};
pub use self::offsets::changed_groups;
pub use self::promotion::end_promotions;
use self::round::Round;
pub use self::round::{Extent, Options, Report, describe, select};
pub use self::starts::raise_starts;

/// Maximum time between a round that has failed and the next one.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Number of refresh intervals between two imports of schemas.
const SCHEMA_INTERVALS: u32 = 6;

/// Returns the broker that synchronizes the mirrors. Images lag, so two brokers may do so for a moment.
#[must_use]
pub fn synchronizer(image: &MetadataImage) -> Option<BrokerId> {
    image.cluster.unfenced_brokers().map(|broker| broker.id).min()
}

/// The synchronizer of one mirror, with the memory of its earlier rounds.
#[derive(Default)]
pub struct Synchronizer {
    epoch: epoch::Epoch,
    acls: acls::Unused,
    delays: delays::Awaited,
    holds: retention::Holds,
    renewal: offsets::Renewal,
    /// See [`ends::read`].
    unconfirmed_since: Option<Monotonic>,
    /// The time of the last import of schemas, and its result.
    schemas: Option<(Monotonic, Result<SchemaImport, String>)>,
    /// The end of the last round in which the offsets of all copies were synchronized, as a Unix time in
    /// milliseconds.
    synced_at: Option<i64>,
    /// The remarks of the last complete round.
    remarks: Vec<Remark>,
}

impl Synchronizer {
    /// Runs one round. The host may drop the future at any point.
    pub fn synchronize<'a>(
        &'a mut self,
        host: &'a dyn Host,
        options: &'a Options,
        extent: Extent,
    ) -> Pending<'a, Report> {
        // With the box, the round is compiled in this crate, and not again in that of each host.
        Box::pin(async move {
            if let Err(error) = self.epoch.enter(host, &options.name, extent).await {
                return self.failed(&error.context("cannot fence the earlier synchronizations"));
            }

            let refusals = match limits::raise(host, &options.name).await {
                Ok(refusals) => refusals,
                Err(error) => return self.failed(&error.context("cannot apply the mirror's overrides")),
            };

            let mut report = match Round::begin(host, options, extent).await {
                Ok(round) => self.finish(round).await,
                Err(error) => self.failed(&error),
            };
            for refusal in &refusals {
                report.verdicts.stays_behind(StateKind::TopicConfigs, refusal);
            }
            report
        })
    }

    /// Returns the report of a round that could not begin.
    #[must_use]
    pub fn failed(&self, error: &anyhow::Error) -> Report {
        let mut verdicts = Verdicts::default();
        verdicts.unknown(StateKind::Topics, error);

        // A forced promotion cannot ask the source, and must still name what was known not to follow.
        for remark in self.remarks.iter().filter(|remark| remark.verdict != Verdict::Unknown) {
            verdicts.add(remark.kind, remark.verdict, &remark.text);
        }
        Report { synced_at: self.synced_at, verdicts, ..Report::default() }
    }

    /// Synchronizes the configs and the progress of queues. It runs after the offsets of the groups.
    async fn synchronize_queues(&mut self, round: &mut Round<'_>) {
        match topic_features::synchronize(round).await {
            Ok(links) => delays::synchronize(round, &links, &mut self.delays).await,
            Err(error) => round.report.verdicts.unknown(StateKind::TopicConfigs, error),
        }

        if let Err(error) = group_configs::synchronize(round).await {
            let error = error.context("cannot synchronize the configs of the groups");
            round.report.verdicts.unknown(StateKind::GroupConfigs, error);
        }

        // The progress of a redrive is the offsets of a group.
        if !round.report.verdicts.verdict(StateKind::GroupOffsets).is_obstacle() {
            round.report.verdicts.compared(StateKind::RedriveProgress);
        }
    }

    /// Synchronizes each kind of state in turn, and returns the report. An error becomes a verdict, and does
    /// not end the round.
    async fn finish(&mut self, mut round: Round<'_>) -> Report {
        let result = topics::synchronize(&mut round, &mut self.holds).await;
        let has_changed = !matches!(result, Ok(false));
        match result {
            // New topics and partitions are compared in the next round.
            Ok(true) => {}
            Ok(false) => {
                round.report.verdicts.compared(StateKind::Topics);
                round.report.verdicts.compared(StateKind::TopicConfigs);
            }
            Err(error) => {
                let error = error.context("cannot synchronize the topics");
                round.report.verdicts.unknown(StateKind::Topics, error);
            }
        }

        let coverage = ends::read(&mut round, &mut self.unconfirmed_since).await;

        match offsets::synchronize(&mut round, &mut self.renewal).await {
            Ok(groups) => {
                if coverage == Coverage::All {
                    self.synced_at = Some(round.host.now().wall.0);
                }
                round.report.is_complete = !has_changed && coverage != Coverage::Pending;
                round.report.verdicts.compared(StateKind::GroupOffsets);
                round.report.verdicts.compared(StateKind::ShareState);

                if round.settings.has_acls
                    && let Err(error) = acls::synchronize(&mut round, &mut self.acls, &groups).await
                {
                    let error = error.context("cannot synchronize the ACLs");
                    round.report.verdicts.unknown(StateKind::Acls, error);
                }
                round.report.verdicts.compared(StateKind::Acls);
            }
            Err(error) => {
                let error = error.context("cannot synchronize the offsets");
                round.report.verdicts.unknown(StateKind::GroupOffsets, error);
            }
        }

        self.synchronize_queues(&mut round).await;

        if round.extent == Extent::Everything {
            losses::report_skipped(&mut round);
            let starts = losses::read_starts(&round).await;
            round.report.disposable_ends = surplus::disposable_ends(&round, &starts).await;
            if let Err(error) = losses::report_expired(&mut round, &starts).await {
                round.report.verdicts.unknown(StateKind::LogStartOffsets, error);
            }
        }

        if round.options.imports_schemas {
            self.import_schemas(&mut round).await;
        }

        // Without an import, the schemas are the records of a topic, which a promotion compares like others.
        round.report.verdicts.compared(StateKind::Schemas);
        round.report.verdicts.compared(StateKind::SchemaSettings);

        if round.report.is_complete {
            self.remarks = round.report.verdicts.remarks().to_vec();
        }
        Report { synced_at: self.synced_at, ..round.report }
    }

    /// Imports the schemas if that is due, and reports the last import.
    async fn import_schemas(&mut self, round: &mut Round<'_>) {
        let now = round.host.now().mono;
        let age_max = round.options.refresh_interval * SCHEMA_INTERVALS;
        let import = match self.schemas.take() {
            Some((at, result)) if round.extent == Extent::Changes && now.since(at) < age_max => (at, result),
            _ => (now, round.host.import_schemas().await.map_err(|error| describe(&error))),
        };

        match &self.schemas.insert(import).1 {
            Ok(import) => {
                round.report.schema_count = Some(import.version_count);
                for remark in import.verdicts.remarks() {
                    round.report.verdicts.add(remark.kind, remark.verdict, &remark.text);
                }
            }
            Err(reason) => {
                for kind in [StateKind::Schemas, StateKind::SchemaSettings] {
                    round.report.verdicts.unknown(kind, format!("cannot import the schemas: {reason}"));
                }
            }
        }
    }
}
