//! `ottla cluster move`, `release` and `maintenance`: the operator's exceptions from automatic placement.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use ottla_balancer::planner::Move;
use ottla_client::{ConfigChange, ConfigResource, ElectionType, Error};
use ottla_metadata::config::NumberSet;
use ottla_metadata::image::{MAINTENANCE_BROKERS, PINNED_PARTITIONS, SLOW_BROKERS};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, list_partitions, plural};
use serde_json::json;

use super::{ClusterAdmin, broker_lists, elections, wait_for_metadata};
use crate::cli::{Mode, MoveTarget, TopicPartitions};
use crate::commands::broker::status::{self, BrokerState};
use crate::commands::output::print_json;

impl ClusterAdmin {
    pub(super) async fn move_partition(&self, target: MoveTarget) -> anyhow::Result<ExitCode> {
        let MoveTarget { partition, to, leader, options } = target;
        let selected = self.selected_partitions(std::slice::from_ref(&partition)).await?;
        let topic = &partition.topic;
        ensure!(selected.len() == 1, "this command moves one partition\n  Name it, such as {topic}:0.");

        let topics = self.admin.list_topics().await?;
        let brokers = status::of_cluster(&self.admin).await?;
        let mut all = topics.iter().flat_map(|topic| elections::unchanged(topic));
        let mut step =
            all.find(|step| selected.contains(&step.partition)).context("the topic was deleted")?;
        let name = step.partition.clone();
        if self.admin.list_reassignments().await?.iter().any(|moving| moving.partition == name) {
            bail!(
                "{name} is being reassigned\n  Wait for that, or cancel it with `ottla cluster reassignments cancel`."
            );
        }

        if !to.is_empty() {
            step.to = to.into_iter().map(BrokerId).collect();
        }
        ensure!(
            step.to.len() == step.from.len(),
            "{name} has {}, on brokers {}\n  Name as many with --to. `ottla topic alter --replication-factor` \
             changes the number.",
            plural(step.from.len(), "replica"),
            ids(&step.from)
        );
        for (index, id) in step.to.iter().enumerate() {
            ensure!(!step.to[..index].contains(id), "--to names broker {id} twice");
        }
        for id in step.added() {
            let state = status::find(&brokers, id)?.state();
            ensure!(state == BrokerState::Up, "broker {id} is {}, and takes no replicas", state.name());
        }

        if let Some(leader) = leader.map(BrokerId) {
            ensure!(
                step.to.contains(&leader),
                "broker {leader} has no replica of {name}\n  Name one of {}, or add --to.",
                ids(&step.to)
            );

            // Put the leader first. The sort is stable, so the other replicas keep their order.
            step.to.sort_by_key(|id| *id != leader);
        }

        let first = step.to[0];
        ensure!(
            !brokers.iter().any(|broker| broker.id == first && broker.is_in_maintenance()),
            "broker {first} is in maintenance, and cannot lead\n  Run `ottla cluster maintenance {first} --end` first."
        );
        ensure!(
            !brokers.iter().any(|broker| broker.id == first && broker.has_suspect_clock()),
            "broker {first} does not trust its clock, and cannot lead\n  Run `ottla diagnose` for the remedy."
        );

        // If no replica moves, the plan below only elects a leader. This request is what pins the partition.
        if step.from == step.to && !options.mode.is_dry_run {
            self.admin.reassign_partitions(&[(name.clone(), Some(step.to.clone()))]).await?;
        }

        let replicas = ids(&step.to);
        let preferred = step.to[0];
        let outcome = self.apply_plan(vec![Move { is_pinned: true, ..step }], options).await?;

        if !options.mode.is_dry_run && outcome.is_complete() {
            let topics = self.admin.list_topics().await?;
            let leader = super::find_partition(&topics, &name).and_then(|found| found.leader);
            self.print_message(&format!(
                "{name} is on brokers {replicas}, and broker {} leads",
                ids(leader.as_slice())
            ))?;
            if leader != Some(preferred) {
                self.print_message(&format!("broker {preferred} takes over once it is in sync"))?;
            }

            let pinned = self.pinned_partitions(&[topic]).await?;
            if pinned.get(topic).is_some_and(|indexes| indexes.contains(name.partition)) {
                let release = format!("ottla cluster release {topic}:{}", name.partition);
                self.print_message(&format!("the balancer leaves it there until you run `{release}`"))?;
            }
        }

        self.finish(&outcome, options)
    }

    pub(super) async fn release(&self, topics: &[TopicPartitions], mode: Mode) -> anyhow::Result<ExitCode> {
        let selected = self.selected_partitions(topics).await?;
        let names: Vec<&str> = topics.iter().map(|selection| &*selection.topic).collect();

        let mut released = Vec::new();
        for (topic, pinned) in self.pinned_partitions(&names).await? {
            let of_topic =
                selected.iter().filter(|name| *name.topic == *topic && pinned.contains(name.partition));
            let is_whole =
                topics.iter().any(|selection| selection.topic == topic && selection.partitions.is_empty());
            let kept = of_topic.clone().fold(pinned.clone(), |kept, name| kept.without(name.partition));
            released.extend(of_topic.map(ToString::to_string));

            let change = if is_whole || kept.is_empty() {
                ConfigChange::delete(PINNED_PARTITIONS)
            } else {
                ConfigChange::set(PINNED_PARTITIONS, kept.to_string())
            };
            if !mode.is_dry_run && kept != pinned {
                self.admin.alter_configs(&ConfigResource::Topic(topic), &[change]).await?;
            }
        }

        self.print_message(&match released.len() {
            0 => "nothing to do: none of these partitions is pinned".to_owned(),
            _ => format!(
                "partitions that the balancer {} move again: {}",
                mode.select("may", "could"),
                list_partitions(&released)
            ),
        })?;

        if self.is_json {
            print_json(&json!({ "released": released }))?;
        }
        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the pinned partitions of each of `topics` whose configs the client may describe.
    pub(super) async fn pinned_partitions(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<String, NumberSet>, Error> {
        let values = self.admin.describe_topic_config(topics, PINNED_PARTITIONS).await?;
        Ok(values.into_iter().map(|(topic, list)| (topic, NumberSet::parse(list.split(',')))).collect_map())
    }

    /// Starts the maintenance of `node`, or ends it if `ends` is set. With `is_slow`, the broker also leaves
    /// the ISRs that do not need it.
    pub(super) async fn maintenance(
        &self,
        node: BrokerId,
        is_slow: bool,
        ends: bool,
        mode: Mode,
    ) -> anyhow::Result<ExitCode> {
        let resource = ConfigResource::BrokerDefault;
        let before = broker_lists::read(&self.admin, &resource, MAINTENANCE_BROKERS).await?;
        let slow = broker_lists::read(&self.admin, &resource, SLOW_BROKERS).await?;
        let was_slow = slow.contains(node.0);

        // The broker must exist, except to end its maintenance: it may have been unregistered meanwhile.
        if !(ends && before.contains(node.0)) {
            status::find(&status::of_cluster(&self.admin).await?, node)?;
        }

        if ends && !before.contains(node.0) && !was_slow && !self.is_json {
            self.print_message(&format!("nothing to do: broker {node} is not in maintenance"))?;
            return Ok(ExitCode::SUCCESS);
        }

        let after = if ends { before.without(node.0) } else { before.with([node.0..=node.0]) };
        let mut changes = vec![broker_lists::change(MAINTENANCE_BROKERS, &after)];
        if is_slow {
            changes.push(broker_lists::change(SLOW_BROKERS, &slow.with([node.0..=node.0])));
        } else if ends && was_slow {
            changes.push(broker_lists::change(SLOW_BROKERS, &slow.without(node.0)));
        }

        if !mode.is_dry_run {
            self.admin.alter_configs(&resource, &changes).await?;
        }

        let exit = if ends {
            if was_slow && !mode.is_dry_run {
                self.await_isr_return(node).await?;
            }
            self.end_maintenance(node, mode).await?
        } else {
            self.await_handover(node, &after, mode).await?
        };

        if is_slow {
            self.await_isr_exit(node, mode).await?;
        }

        mode.finish();
        Ok(exit)
    }

    /// Waits until `node` has left the ISRs that do not need it, and prints those in which it remains.
    async fn await_isr_exit(&self, node: BrokerId, mode: Mode) -> anyhow::Result<()> {
        let min_isrs = self.min_isrs(&self.admin.list_topics().await?).await?;
        let can_leave = |step: &Move| {
            let min_isr = min_isrs.get(&*step.partition.topic).copied().unwrap_or(1);
            step.isr.len() > min_isr.max(2)
        };

        let in_sync = |topics: &[std::sync::Arc<ottla_client::Topic>]| -> Vec<Move> {
            let all = topics.iter().flat_map(|topic| elections::unchanged(topic));
            all.filter(|step| step.isr.contains(&node)).collect()
        };

        let topics = wait_for_metadata(&self.admin, |topics| {
            mode.is_dry_run || !in_sync(topics).iter().any(can_leave)
        })
        .await?;

        let mut kept = in_sync(&topics);
        if mode.is_dry_run {
            kept.retain(|step| !can_leave(step));
        }
        let kept: Vec<String> = kept.iter().map(|step| step.partition.to_string()).collect();

        let is = mode.select("is", "would be");
        self.print_message(&match kept.len() {
            0 => format!("broker {node} {is} in no ISR"),
            _ => format!("broker {node} {is} still in the ISR of {}", list_partitions(&kept)),
        })?;
        Ok(())
    }

    /// Gives `node` time to rejoin the ISRs of the partitions that it is to lead again.
    async fn await_isr_return(&self, node: BrokerId) -> Result<(), Error> {
        let is_ready = |step: Move| step.to[0] != node || step.isr.contains(&node);
        wait_for_metadata(&self.admin, |topics| elections::not_preferred(topics).all(is_ready)).await?;
        Ok(())
    }

    /// Waits until `node` has handed over each leadership for which an in-sync replica outside of
    /// `maintenance` exists, and reports the leaderships that it keeps.
    async fn await_handover(
        &self,
        node: BrokerId,
        maintenance: &NumberSet,
        mode: Mode,
    ) -> anyhow::Result<ExitCode> {
        // Returns the partitions that `node` leads: first those that it can hand over, then the others.
        let led = |topics: &[std::sync::Arc<ottla_client::Topic>]| -> (Vec<Move>, Vec<Move>) {
            let all = topics.iter().flat_map(|topic| elections::unchanged(topic));
            all.filter(|step| step.leader == Some(node))
                .partition(|step| step.isr.iter().any(|id| !maintenance.contains(id.0)))
        };
        let topics =
            wait_for_metadata(&self.admin, |topics| mode.is_dry_run || led(topics).0.is_empty()).await?;
        let (movable, kept) = led(&topics);

        let kept: Vec<String> = kept.iter().map(|step| step.partition.to_string()).collect();
        if mode.is_dry_run {
            self.print_message(&format!(
                "would move {} off broker {node}",
                plural(movable.len(), "leadership")
            ))?;
        } else {
            ensure!(
                movable.is_empty(),
                "broker {node} still leads {}\n  The active controller must run Ottla; `ottla cluster` shows it.",
                plural(movable.len(), "partition")
            );
            self.print_message(&format!(
                "broker {node} is in maintenance: it leads only what no other broker can, and its replicas are \
                 not rebuilt while it is down\nafterwards, run `ottla cluster maintenance {node} --end`"
            ))?;
        }

        if !kept.is_empty() {
            eprintln!(
                "warning: broker {node} still leads these partitions, which have no in-sync replica outside \
                 of maintenance: {}",
                list_partitions(&kept)
            );
        }

        if self.is_json {
            print_json(&json!({ "node": node.0, "is_in_maintenance": !mode.is_dry_run, "still_led": kept }))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn end_maintenance(&self, node: BrokerId, mode: Mode) -> anyhow::Result<ExitCode> {
        let topics = self.admin.list_topics().await?;
        let own = elections::not_preferred(&topics).filter(|step| step.to[0] == node);
        let partitions: Vec<_> =
            own.filter(elections::can_elect_preferred).map(|step| step.partition).collect();

        let count = if mode.is_dry_run {
            partitions.len()
        } else {
            let results = elections::elect(&self.admin, ElectionType::Preferred, &partitions).await?;
            results.values().filter(|result| result.is_ok()).count()
        };

        let (has_left, got) = mode.select(("has left", "got"), ("would leave", "get"));
        self.print_message(&format!(
            "broker {node} {has_left} maintenance, and {got} {} back",
            plural(count, "leadership")
        ))?;
        if self.is_json {
            print_json(&json!({ "node": node.0, "is_in_maintenance": false, "elected": count }))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}
