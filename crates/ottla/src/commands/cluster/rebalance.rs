//! `ottla cluster rebalance` and `drain`, and changes of a replication factor: each checks a plan against the
//! cluster, and prints or executes it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use ottla_balancer::planner::{self, BrokerInfo, Disk, Move, Tolerance, TooFewBrokers};
use ottla_client::ConfigSource;
use ottla_client::Topic;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{ids, list_partitions, plural};
use ottla_reports::health::MIN_ISR;

use super::outcome::Outcome;
use super::status::loads;
use super::{ClusterAdmin, cordon, elections, moves, targets};
use crate::cli::MoveOptions;
use crate::commands::broker::status::{self, BrokerState, BrokerStatus};
use crate::commands::consume::signals::Signals;
use crate::commands::output::{print_json, print_table, table};

impl ClusterAdmin {
    pub(super) async fn rebalance(
        &self,
        replicas: Option<u16>,
        options: MoveOptions,
    ) -> anyhow::Result<ExitCode> {
        moves::wait_for_existing(&self.admin, options).await?;
        let brokers = self.brokers().await?;
        let topics = self.admin.list_topics().await?;

        let replicas = usize::from(replicas.unwrap_or(0));
        let mut partitions = loaded(&brokers, targets::of_cluster(&self.admin).await?);
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let pinned = self.pinned_partitions(&names).await?;
        for step in &mut partitions {
            step.is_pinned = pinned
                .get(&*step.partition.topic)
                .is_some_and(|indexes| indexes.contains(step.partition.partition));
        }

        let pinned_count = partitions.iter().filter(|step| step.is_pinned).count();
        if pinned_count > 0 {
            let count = plural(pinned_count, "pinned partition");
            self.print_message(&format!(
                "{count} left out; `ottla cluster release` includes a partition again"
            ))?;
        }

        let mut plan = planner::rebalance(&infos(&brokers), partitions, replicas, Tolerance::None)
            .map_err(|error| too_few_brokers(&error, &brokers, None, "lower --replicas"))?;
        // An even spread of preferred leaders is not enough, because after a restart other replicas still
        // lead. So add an election for each such partition that the plan does not move anyway.
        let reassigned: Vec<_> = plan.iter().map(|step| step.partition.clone()).collect();
        let elections = elections::not_preferred(&topics).filter(elections::can_elect_preferred);
        plan.extend(elections.filter(|step| reassigned.binary_search(&step.partition).is_err()));

        let is_empty = plan.is_empty();
        let mut outcome = self.apply_plan(plan, options).await?;
        if is_empty || (!options.mode.is_dry_run && outcome.is_complete()) {
            outcome.is_blocked |=
                !self.report_balance(&brokers, if is_empty { "nothing to do: " } else { "" }).await?;
        }
        self.finish(&outcome, options)
    }

    /// Prints the actual loads, and why they are uneven if they are. Returns `false` if running brokers still
    /// have to catch up before they can lead.
    async fn report_balance(&self, brokers: &[BrokerStatus], prefix: &str) -> anyhow::Result<bool> {
        let topics = self.admin.list_topics().await?;
        let loads = loads(&topics);
        let (open, closed): (Vec<_>, Vec<_>) =
            brokers.iter().partition(|broker| broker.state() == BrokerState::Up);
        let open: Vec<BrokerId> = open.iter().map(|broker| broker.id).collect();
        let loads = open.iter().map(|id| loads.get(id).copied().unwrap_or_default());
        let (replicas, leaders): (Vec<_>, Vec<_>) = loads.map(|load| (load.replicas, load.leaders)).unzip();

        let list = |counts: &[usize]| counts.iter().map(usize::to_string).collect::<Vec<_>>().join("/");
        let all = list(&replicas);
        let led = list(&leaders);
        self.print_message(&format!("{prefix}brokers {} have {all} replicas and lead {led}", ids(&open)))?;

        for broker in &closed {
            let id = broker.id;
            let state = broker.state();
            let remedy = match state {
                BrokerState::Cordoned => format!("run `ottla cluster uncordon {id}`"),
                _ => "start it".to_owned(),
            };
            self.print_message(&format!(
                "broker {id} is {} and was left out: {remedy}, and rebalance",
                state.name()
            ))?;
        }

        let waiting = elections::not_preferred(&topics).filter(|step| open.contains(&step.to[0]));
        let waiting: Vec<String> = waiting.map(|step| step.partition.to_string()).collect();
        let is_uneven = |counts: &[usize]| counts.iter().any(|a| counts.iter().any(|b| a > &(b + 1)));
        if !waiting.is_empty() {
            eprintln!(
                "error: partitions whose preferred replica cannot lead yet: {}\n  Run `ottla cluster \
                 elect-leaders` once `ottla cluster` shows no under-replicated partitions.",
                list_partitions(&waiting)
            );
        } else if closed.is_empty() && (is_uneven(&replicas) || is_uneven(&leaders)) {
            self.print_message(
                "the racks, the replication factors or the partitions' sizes prevent even counts: use racks of \
                 equal size, and `ottla cluster rebalance --replicas 3`",
            )?;
        }
        Ok(waiting.is_empty())
    }

    pub(super) async fn drain(
        &self,
        node: BrokerId,
        replicas: Option<u16>,
        options: MoveOptions,
    ) -> anyhow::Result<ExitCode> {
        let brokers = self.brokers().await?;
        let replicas = replicas.map(usize::from);
        // An unregistered broker can still have replicas.
        let broker = match status::find(&brokers, node) {
            Err(_) if loads(&self.admin.list_topics().await?).contains_key(&node) => None,
            found => Some(found?),
        };

        // The plan is checked first, so that a broker that cannot be drained is not cordoned.
        let plan = self.plan_drain(node, &brokers, replicas).await?;
        if options.mode.is_dry_run {
            let outcome = self.apply_plan(plan, options).await?;
            self.print_message(&format!("would cordon and empty broker {node}"))?;
            return self.finish(&outcome, options);
        }

        // The cordon comes before any move, so that the balancer adds no more replicas to the broker.
        if let Some(broker) = broker {
            self.print_message(&cordon::cordon(&self.admin, broker, &brokers).await?)?;
        }

        // The first plan replaces the default action of the signals for good, so the waits between the plans
        // must handle them too. These handlers also keep a signal that arrives during a plan. So no other
        // plan follows, even if that one had already started all its moves, and is therefore complete.
        let mut signals = Signals::install_for(&moves::STOP_SIGNALS)?;
        let mut outcome = Outcome::default();
        while outcome.is_complete() {
            // Plan again, because new partitions may have been assigned to the broker meanwhile.
            let next_plan = async {
                moves::settle_existing(&self.admin, node).await?;
                self.plan_drain(node, &brokers, replicas).await
            };
            let plan = tokio::select! {
                biased;
                () = signals.receive() => {
                    eprintln!("stopped; broker {node} may still have replicas: run it again to resume");
                    outcome.is_interrupted = true;
                    break;
                }
                plan = next_plan => plan?,
            };

            if plan.is_empty() {
                // A move of the balancer or of another client may still be taking a replica off the broker.
                if loads(&self.admin.list_topics().await?).contains_key(&node) {
                    continue;
                }
                self.print_message(&self.next_step(node).await)?;
                break;
            }
            outcome.add(&self.apply_plan(plan, options).await?);
        }
        self.finish(&outcome, options)
    }

    /// Returns the moves that empty `node`.
    ///
    /// Errors: too few brokers remain, or a partition would have fewer than `min.insync.replicas`.
    pub(super) async fn plan_drain(
        &self,
        node: BrokerId,
        brokers: &[BrokerStatus],
        replicas: Option<usize>,
    ) -> anyhow::Result<Vec<Move>> {
        let topics = self.admin.list_topics().await?;
        let partitions = loaded(brokers, targets::of_cluster(&self.admin).await?);
        let plan = planner::drain(node, &infos(brokers), partitions, replicas).map_err(|error| {
            let other = match error.possible {
                0 => format!("delete the topic with `ottla topic delete {}`", error.partition.topic),
                count => {
                    format!("keep fewer replicas with `ottla cluster drain {node} --replicas {count}`")
                }
            };
            too_few_brokers(&error, brokers, Some(node), &other)
        })?;
        self.check_min_isr(&plan, &topics).await?;
        check_shrinks(&plan)?;
        Ok(plan)
    }

    async fn check_min_isr(&self, plan: &[Move], topics: &[Arc<Topic>]) -> anyhow::Result<()> {
        let shrinks: Vec<&Move> = plan.iter().filter(|step| step.to.len() < step.from.len()).collect();
        if shrinks.is_empty() {
            return Ok(());
        }

        // The default follows the number of replicas, so only a value that was set can be too high.
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let is_set = |source| source != ConfigSource::Default;
        let min_isrs = self.admin.describe_topic_config_from(&names, MIN_ISR, is_set).await?;
        let min_isr = |step: &Move| -> usize {
            min_isrs.get(&*step.partition.topic).and_then(|value| value.parse().ok()).unwrap_or(1)
        };
        if let Some(step) = shrinks.iter().find(|step| step.to.len() < min_isr(step)) {
            let Move { partition, to, .. } = step;
            bail!(
                "{partition} would have fewer replicas than {MIN_ISR}={}\n  Add a broker, or first run \
                 `ottla topic alter {} --set {MIN_ISR}={}`.",
                min_isr(step),
                partition.topic,
                to.len()
            );
        }

        if shrinks.iter().any(|step| step.to.len() == min_isr(step) && step.to.len() > 1) {
            eprintln!("warning: {MIN_ISR} then requires every replica, so writes fail if one broker stops");
        }
        Ok(())
    }

    /// Gives each partition of `topic` exactly `factor` replicas. The caller checks `min.insync.replicas`.
    pub async fn set_replication_factor(
        &self,
        topic: &str,
        factor: usize,
        options: MoveOptions,
    ) -> anyhow::Result<Outcome> {
        moves::wait_for_existing(&self.admin, options).await?;
        let brokers = self.brokers().await?;
        let partitions = loaded(&brokers, targets::of_cluster(&self.admin).await?);
        let plan = planner::resize(topic, factor, &infos(&brokers), partitions).map_err(|error| {
            too_few_brokers(&error, &brokers, None, &format!("use --replication-factor {}", error.possible))
        })?;
        check_shrinks(&plan)?;
        self.apply_plan(plan, options).await
    }

    /// Returns the registered brokers.
    ///
    /// Errors: a running broker does not report its log directories, which show whether it is cordoned.
    pub(super) async fn brokers(&self) -> anyhow::Result<Vec<BrokerStatus>> {
        let brokers = status::of_cluster(&self.admin).await?;
        for broker in brokers.iter().filter(|broker| broker.dirs.is_none()) {
            if let Some(error) = &broker.error {
                broker.check_running()?;
                return Err(error.clone().into());
            }
        }
        Ok(brokers)
    }

    /// Executes `plan`, or prints it in a dry run. Skips offline partitions, which have no leader to copy
    /// from.
    pub(super) async fn apply_plan(&self, plan: Vec<Move>, options: MoveOptions) -> anyhow::Result<Outcome> {
        let (offline, plan): (Vec<_>, Vec<_>) = plan.into_iter().partition(|step| step.leader.is_none());
        if !offline.is_empty() {
            let names: Vec<String> = offline.iter().map(|step| step.partition.to_string()).collect();
            eprintln!(
                "error: skipped offline partitions: {}\n  Follow the remedy of `ottla cluster`, and run this \
                 command again.",
                list_partitions(&names)
            );
        }

        let mut outcome = if options.mode.is_dry_run {
            if !plan.is_empty() && !self.is_json {
                self.print_plan(&plan)?;
            }
            Outcome { planned: Some(plan), ..Outcome::default() }
        } else {
            moves::run(&self.admin, plan, options, self.is_json).await?
        };
        outcome.is_blocked = !offline.is_empty();
        Ok(outcome)
    }

    fn print_plan(&self, plan: &[Move]) -> std::io::Result<()> {
        let mut table = table(&["PARTITION", "LEADER", "REPLICAS", "WILL BE"]);
        for step in plan {
            table.add_row([
                step.partition.to_string(),
                ids(step.leader.as_slice()),
                ids(&step.from),
                ids(&step.to),
            ]);
        }
        print_table(&table)?;

        let copies: usize = plan.iter().map(Move::copies).sum();
        let deletions: usize = plan.iter().map(|step| step.from.len() + step.copies() - step.to.len()).sum();
        let elections = plan.iter().filter(|step| step.leader != step.to.first().copied()).count();
        let copies = plural(copies, "replica");
        let elections = plural(elections, "leadership");
        self.print_message(&format!("\nwould copy {copies}, delete {deletions}, and move {elections}"))
    }

    pub(super) fn finish(&self, outcome: &Outcome, options: MoveOptions) -> anyhow::Result<ExitCode> {
        if self.is_json {
            print_json(&outcome.to_json())?;
        }
        options.mode.finish();
        Ok(if outcome.is_complete() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Checks that the replicas which remain of a shrinking partition are in sync. The controller would wait for
/// them without a limit.
fn check_shrinks(plan: &[Move]) -> anyhow::Result<()> {
    for step in plan.iter().filter(|step| step.to.len() < step.from.len() && step.leader.is_some()) {
        if let Some(id) = step.to.iter().find(|id| !step.isr.contains(id)) {
            bail!(
                "{} cannot lose a replica while the one on broker {id} is out of sync\n  Start broker {id}, \
                 or wait until `ottla cluster` shows no under-replicated partitions.",
                step.partition
            );
        }
    }
    Ok(())
}

/// Returns `partitions` for the planner, each with the size of its largest replica.
fn loaded(brokers: &[BrokerStatus], partitions: Vec<Move>) -> Vec<Move> {
    let mut sizes = BTreeMap::new();
    for replica in
        brokers.iter().flat_map(|broker| broker.dirs.iter().flatten()).flat_map(|dir| &dir.replicas)
    {
        let size = sizes.entry(&replica.partition).or_insert(0);
        *size = replica.size_bytes.max(0).unsigned_abs().max(*size);
    }
    partitions
        .into_iter()
        .map(|step| Move { size: sizes.get(&step.partition).copied().unwrap_or(0), ..step })
        .collect()
}

/// Returns `brokers` as the planner reads them.
fn infos(brokers: &[BrokerStatus]) -> Vec<BrokerInfo> {
    let info =
        |broker: &BrokerStatus| BrokerInfo {
            id: broker.id,
            rack: broker.rack.clone(),
            accepts_replicas: broker.state() == BrokerState::Up,
            disk: Disk::roomiest(
                broker.dirs.iter().flatten().map(|dir| {
                    Disk::described(dir.total_bytes.unwrap_or(-1), dir.usable_bytes.unwrap_or(-1))
                }),
            ),
        };
    brokers.iter().map(info).collect()
}

/// Adds the ways to get another broker than `leaving`, and the remedy `other`, to `error`.
fn too_few_brokers(
    error: &TooFewBrokers,
    brokers: &[BrokerStatus],
    leaving: Option<BrokerId>,
    other: &str,
) -> anyhow::Error {
    let mut remedies = Vec::new();
    for broker in brokers.iter().filter(|broker| Some(broker.id) != leaving) {
        match broker.state() {
            BrokerState::Up => {}
            BrokerState::Cordoned => remedies.push(format!("run `ottla cluster uncordon {}`", broker.id)),
            BrokerState::Fenced | BrokerState::Unreachable => {
                remedies.push(format!("start broker {}", broker.id))
            }
        }
    }

    let running = brokers.iter().filter(|broker| broker.state() != BrokerState::Fenced);
    let seeds: Vec<String> = running.take(3).map(|broker| broker.address.to_string()).collect();
    remedies.push(format!(
        "add a broker with `ottla serve --join {}` (on the same machine, add --listen and --data-dir)",
        seeds.join(",")
    ));

    let subject = leaving.map(|id| format!("broker {id} cannot be drained: ")).unwrap_or_default();
    anyhow!("{subject}{error}\n  Either {},\n  or {other}.", remedies.join(",\n  or "))
}
