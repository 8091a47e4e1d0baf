//! `ottla remote`: resolves the conflicts between a cluster and its remote storage.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, bail};
use ottla_client::{Client, ConfigResource};
use ottla_operations::remote::{OutdatedDelayTopic, Relation, RemoteAdmin, UnknownPartition, UnknownSegment};
use ottla_protocol::collect::CollectTree;
use ottla_reports::format::counted;
use ottla_server::remote_storage::Cancellation;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::output::{align_right, bytes, print_json, print_table, table};
use super::restore::{ProgressBars, now, open_storage, skip_lost_schema_ids};
use crate::cli::{Confirmation, RemoteArgs, RemoteCommand};
use crate::commands::terminal;

/// Runs `ottla remote`.
pub fn run(args: &RemoteArgs) -> anyhow::Result<ExitCode> {
    // The calls to the store block, so they are made between the uses of the runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(super::connect(&args.cluster, super::BRIEF_WAIT))?;
    let result = run_with(&runtime, &client, args);
    runtime.block_on(super::close(&client));
    result
}

fn run_with(runtime: &Runtime, client: &Client, args: &RemoteArgs) -> anyhow::Result<ExitCode> {
    let url = match (&args.url, &args.config) {
        (None, None) => Some(runtime.block_on(url_of_brokers(client))?),
        (url, _) => url.clone(),
    };

    let cancellation = Cancellation::default();
    let bars = ProgressBars::default();
    let storage =
        open_storage((url.as_deref(), args.config.as_deref()), args.cluster.timeout.0, &cancellation)?;
    let admin = RemoteAdmin { runtime, client, storage: &storage, progress: &bars };
    let remote = Remote { admin, bars: &bars, is_json: args.output.json };

    match &args.command {
        RemoteCommand::List { topics } => remote.print(&remote.survey(topics)?).map(|()| ExitCode::SUCCESS),
        RemoteCommand::Adopt { topics, accept_repeats, confirmation } => {
            let repeats = if *accept_repeats { Harm::Accepted } else { Harm::Refused };
            remote.adopt(topics, repeats, *confirmation)
        }
        RemoteCommand::Delete { topics, confirmation } => remote.delete(topics, *confirmation),
        RemoteCommand::Claim { force, confirmation } => {
            remote.claim(if *force { Harm::Accepted } else { Harm::Refused }, *confirmation)
        }
    }
}

async fn url_of_brokers(client: &Client) -> anyhow::Result<String> {
    let cluster = client.admin().describe_cluster().await?;
    let broker = cluster.brokers.iter().find(|broker| !broker.is_fenced).context("no broker is running")?;
    let configs = client.admin().describe_configs(&ConfigResource::Broker(broker.id)).await?;
    let url = configs
        .into_iter()
        .find(|config| config.name == "ottla.remote.storage.url")
        .and_then(|config| config.value);
    url.context("tiered storage is not enabled: the brokers have no ottla.remote.storage.url\n  If they use the configs of a plug-in, add --config FILE.")
}

/// The operator's decision on a step that loses or repeats records.
#[derive(Clone, Copy)]
enum Harm {
    Refused,
    Accepted,
}

impl Harm {
    /// Prints `description` as a warning if the harm is accepted. Errors: it is not, with `remedy`.
    fn check(self, description: &str, remedy: &str) -> anyhow::Result<()> {
        match self {
            Self::Refused => bail!("{description}\n  {remedy}"),
            Self::Accepted => eprintln!("warning: {description}"),
        }
        Ok(())
    }
}

/// The remedy if delay topics cannot be prepared for an adoption.
const REPEATS_REMEDY: &str =
    "Nothing was adopted. Run the command again as a user with ClusterAction, or add --accept-repeats.";

struct Remote<'a> {
    admin: RemoteAdmin<'a>,
    bars: &'a ProgressBars,
    is_json: bool,
}

impl Remote<'_> {
    /// Returns the partitions of `topics` (all if it is empty) that have segments which the cluster does not
    /// know.
    fn survey(&self, topics: &[String]) -> anyhow::Result<Vec<UnknownPartition>> {
        if self.admin.storage.owner()?.is_none() {
            eprintln!("warning: no Ottla cluster has written to this remote storage; check the URL");
        }

        let found = self.admin.survey(topics);
        self.bars.clear();
        let found = found?;

        // A name without a result may be a typo, which must not look like a topic without unknown segments.
        let lacks = |name: &&String| !found.iter().any(|unknown| *unknown.partition.topic == ***name);
        for name in topics.iter().filter(lacks) {
            self.admin.runtime.block_on(super::lookup::topic(self.admin.client, name))?;
        }
        Ok(found)
    }

    /// Runs `ottla remote adopt`. The exit code is 1 if a segment cannot be adopted.
    fn adopt(
        &self,
        topics: &[String],
        repeats: Harm,
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let mut found = self.survey(topics)?;
        self.print(&found)?;

        // A topic that the cluster lacks may have been deleted on purpose, so it is adopted only if it is
        // named.
        if topics.is_empty() {
            found.retain(|partition| {
                partition.segments.iter().all(|segment| segment.relation != Relation::UnknownTopic)
            });
        }

        let (adoptable, others): (Vec<_>, Vec<_>) =
            segments(&found).partition(|segment| segment.relation.is_adoptable());
        let count = counted(adoptable.len(), "segment");

        // Nothing is adopted in this case, not even the other segments. The segments that are ahead of the
        // metadata can be adopted later only if nothing has been appended by then.
        if others.iter().any(|segment| segment.relation == Relation::AheadOfMetadata) {
            bail!(
                "the metadata is older than the segments; nothing was changed\n  {}",
                advice(Relation::AheadOfMetadata)
            );
        }

        let delay_topics = self.announce_delay_topics(&found, repeats)?;
        if !adoptable.is_empty() && !confirmation.mode.is_dry_run {
            confirmation.confirm(&format!("Adopt {count}?"))?;

            // This comes first, because a repetition of the command no longer finds the adopted segments.
            self.request_surveys(&delay_topics, repeats)?;
            let warnings = self.admin.adopt(&found, now());
            self.bars.clear();
            warnings?.iter().for_each(|warning| eprintln!("warning: {warning}"));
            if adoptable.iter().any(|segment| segment.relation == Relation::Continues) {
                eprintln!(
                    "if producers use transactions, check for hanging ones with `ottla txn find-hanging --older-than 0`"
                );
            }
        }

        self.finish(
            &format!("{} {count}", confirmation.mode.select("adopted", "would adopt")),
            confirmation,
        )?;
        if !others.is_empty() {
            eprintln!("{} cannot be adopted", counted(others.len(), "segment"));
        }
        Ok(if others.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Returns the delay topics whose releases `found` may have, and prints which records they repeat.
    fn announce_delay_topics(
        &self,
        found: &[UnknownPartition],
        repeats: Harm,
    ) -> anyhow::Result<Vec<OutdatedDelayTopic>> {
        let topics = self.admin.runtime.block_on(OutdatedDelayTopic::find(self.admin.client, found));
        if let Err(error) = &topics {
            let harm = format!("any delay topics would repeat the releases in these segments: {error:#}");
            repeats.check(&harm, REPEATS_REMEDY)?;
        }
        let topics = topics.unwrap_or_default();

        for OutdatedDelayTopic { name, .. } in &topics {
            eprintln!(
                "note: after the claim, {name} searches up to 1 GiB of its target for each partition's pending \
                 records, and releases those that it does not find, perhaps for the second time"
            );
        }
        Ok(topics)
    }

    /// Marks the checkpoints of `topics`. Errors: that fails, and the operator has not accepted `repeats`.
    fn request_surveys(&self, topics: &[OutdatedDelayTopic], repeats: Harm) -> anyhow::Result<()> {
        for topic in topics {
            if let Err(error) = self.admin.runtime.block_on(topic.request_survey(self.admin.client)) {
                let harm = format!("{} would repeat the releases in these segments: {error:#}", topic.name);
                repeats.check(&harm, REPEATS_REMEDY)?;
            }
        }
        Ok(())
    }

    fn delete(&self, topics: &[String], confirmation: Confirmation) -> anyhow::Result<ExitCode> {
        let mut found = self.survey(topics)?;

        // A segment whose upload has been announced is never deleted, because its leader may be about to
        // finish it.
        found.iter_mut().for_each(|partition| partition.segments.retain(|segment| !segment.is_announced));
        self.print(&found)?;

        let count = counted(segments(&found).count(), "segment");
        if !found.is_empty() && !confirmation.mode.is_dry_run {
            let is_writer = self.admin.check_is_writer();
            self.bars.clear();
            let proof = is_writer?;

            confirmation
                .confirm(&format!("Delete {count} forever? They may be the only copy of their records."))?;
            self.admin.delete(&found, proof, now())?;
            self.bars.clear();
        }
        self.finish(&format!("{} {count}", confirmation.mode.select("deleted", "would delete")), confirmation)
    }

    /// Runs `ottla remote claim`. `loss` decides about newer segments that could still be adopted.
    fn claim(&self, loss: Harm, confirmation: Confirmation) -> anyhow::Result<ExitCode> {
        let (owner, cluster) = self.admin.owners()?;
        if let Some(owner) = owner.as_ref().filter(|owner| owner.cluster_id != cluster.cluster_id) {
            eprintln!("warning: the remote storage belongs to cluster {}, which loses it", owner.cluster_id);
        }

        let found = self.survey(&[])?;
        let count = segments(&found).count();
        let is_newer = |relation| matches!(relation, Relation::Continues | Relation::AheadOfMetadata);
        let newer_count = segments(&found).filter(|segment| is_newer(segment.relation)).count();
        if newer_count > 0 {
            let harm = format!(
                "the remote storage has {} with newer records. After the claim, delay topics, dead letters and \
                 mirrors use their offsets again, and they can no longer be adopted",
                counted(newer_count, "segment")
            );
            loss.check(&harm, "Run `ottla remote adopt` first, or give them up with --force.")?;
        } else if count > 0 {
            eprintln!(
                "note: this cluster does not know {} in the remote storage. They are kept; `ottla remote list` \
                 shows them.",
                counted(count, "segment")
            );
        }

        confirmation
            .confirm("Are all other copies of this cluster stopped? They lose the remote storage.")?;
        if !confirmation.mode.is_dry_run {
            self.admin.claim()?;
            self.bars.clear();
            self.admin.runtime.block_on(skip_lost_schema_ids(self.admin.client));
        }

        if self.is_json {
            let previous = owner.map(|owner| owner.cluster_id);
            print_json(
                &json!({ "cluster_id": cluster.cluster_id, "previous_cluster_id": previous, "unknown_segments": count }),
            )?;
        }
        let done = confirmation.mode.select("owns", "would own");
        self.finish(&format!("cluster {} {done} the remote storage", cluster.cluster_id), confirmation)
    }

    fn finish(&self, message: &str, confirmation: Confirmation) -> anyhow::Result<ExitCode> {
        if !self.is_json {
            writeln!(terminal::stdout(), "{message}")?;
        }
        confirmation.mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Prints one row for each run of segments with the same relation, and then the advice for each relation.
    fn print(&self, found: &[UnknownPartition]) -> anyhow::Result<()> {
        if self.is_json {
            return Ok(print_json(&found.iter().map(to_json).collect())?);
        } else if found.is_empty() {
            return Ok(writeln!(terminal::stdout(), "the remote storage has no unknown segments")?);
        }

        let mut table = table(&["TOPIC", "PARTITION", "OFFSETS", "SEGMENTS", "SIZE", "STATE"]);
        for UnknownPartition { partition, segments, .. } in found {
            for run in segments.chunk_by(|a, b| a.relation == b.relation) {
                let described = || run.iter().filter_map(|unknown| unknown.segment.as_deref());
                let last = described().map(|segment| segment.end_offset.plus(-1)).max();
                let last = last.map(|offset| offset.to_string());
                table.add_row([
                    partition.topic.to_string(),
                    partition.id.partition.to_string(),
                    format!("{}-{}", run[0].listed.start_offset, last.unwrap_or_default()),
                    run.len().to_string(),
                    bytes(described().map(|segment| u64::from(segment.size)).sum()),
                    name(run[0].relation).to_owned(),
                ]);
            }
        }
        align_right(&mut table, &[1, 2, 3, 4]);
        print_table(&table)?;

        let relations: std::collections::BTreeSet<_> =
            segments(found).map(|segment| segment.relation).collect_set();
        let mut out = terminal::stdout();
        writeln!(out)?;
        for relation in relations {
            writeln!(out, "{}: {}", name(relation), advice(relation))?;
        }
        Ok(())
    }
}

fn segments(found: &[UnknownPartition]) -> impl Iterator<Item = &UnknownSegment> {
    found.iter().flat_map(|partition| &partition.segments)
}

fn to_json(UnknownPartition { partition, segments, .. }: &UnknownPartition) -> Value {
    let segment = |unknown: &UnknownSegment| {
        json!({
            "key": format!("{}.log", unknown.listed.key_stem),
            "start_offset": unknown.listed.start_offset.0,
            "end_offset": unknown.segment.as_ref().map(|segment| segment.end_offset.0),
            "size_bytes": unknown.segment.as_ref().map(|segment| segment.size),
            "state": name(unknown.relation),
            "is_adoptable": unknown.relation.is_adoptable(),
        })
    };
    json!({
        "topic": &*partition.topic,
        "topic_id": partition.id.topic_id.to_string(),
        "partition": partition.id.partition,
        "segments": segments.iter().map(segment).collect::<Value>(),
    })
}

const fn name(relation: Relation) -> &'static str {
    match relation {
        Relation::FillsGap => "fills-gap",
        Relation::Duplicate => "duplicate",
        Relation::Continues => "continues",
        Relation::UnknownTopic => "unknown-topic",
        Relation::AheadOfMetadata => "ahead-of-metadata",
        Relation::AfterGap => "after-gap",
        Relation::Diverges => "diverges",
        Relation::Deleted => "deleted",
        Relation::Corrupt => "corrupt",
    }
}

const fn advice(relation: Relation) -> &'static str {
    match relation {
        Relation::FillsGap => {
            "The partition cannot read these records now. `ottla remote adopt` makes them readable."
        }
        Relation::Duplicate => "The partition has these records too. Adopt or delete the segments.",
        Relation::Continues => "These records follow the partition's end. `ottla remote adopt` appends them.",
        Relation::UnknownTopic => {
            "The cluster lacks this partition. Restart all nodes with ottla.remote.storage.restore.enable=true; `ottla \
             remote adopt TOPIC` then creates its topic."
        }
        Relation::AheadOfMetadata => {
            "Stop all nodes, run `ottla storage recover-quorum` on one, and start them; the segments can then be adopted."
        }
        Relation::AfterGap => {
            "Records between the partition's end and these are missing. To give up the earlier records, run `ottla \
             topic delete-records` with --all, and then adopt."
        }
        Relation::Diverges => {
            "The partition has other records at these offsets. `ottla log dump` prints a downloaded segment."
        }
        Relation::Deleted => {
            "These records are below the log start offset. `ottla log dump` prints a downloaded segment."
        }
        Relation::Corrupt => "An object is missing or corrupt. Put it back from the bucket's versions.",
    }
}
