//! The steps of a roll: for each node, the waits around the operator's stop and start.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ottla_client::{AutoCreate, Client, ElectionType};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::list_partitions;

use super::limits::Limits;
use super::plan::Plan;
use super::safety::{self, Baseline};
use super::{Action, Operator, POLL_INTERVAL, describe};
use crate::migrate::survey::{Node, Survey, Surveyor};

/// Time after which a sign of trouble that may be transient ends the roll. No wait ends while it lasts.
const TROUBLE_DURATION_MAX: Duration = Duration::from_secs(15);

/// Time between two reports of the reason for a wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// A roll in progress.
pub struct Roll<'a> {
    /// The side that stops and starts the programs.
    pub operator: &'a mut dyn Operator,
    /// Maximum time of one wait.
    pub step_timeout: Duration,
    /// Time for which the cluster is watched between two nodes.
    pub pause: Duration,
    /// The client that elects the preferred leaders.
    pub client: Client,
    /// The source of `survey`.
    pub surveyor: Surveyor,
    /// The latest survey.
    pub survey: Survey,
    /// The goal, and the nodes that are done.
    pub plan: Plan,
    /// The state that must not get worse.
    pub baseline: Baseline,
}

/// The result of checking a condition on the latest survey.
enum Poll<T> {
    Ready(T),
    /// The reason that the condition does not hold yet.
    Pending(String),
}

/// The reaction of a wait to trouble elsewhere in the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnTrouble {
    Fail,
    /// Ignores the trouble. A stopped node must be started first, or the cluster would be left with two nodes
    /// down.
    Continue,
}

impl Poll<()> {
    /// Returns `Pending` with `reason` if there is one, and otherwise `Ready`.
    fn unless(reason: Option<String>) -> Self {
        reason.map_or(Self::Ready(()), Self::Pending)
    }
}

impl Roll<'_> {
    /// Rolls the remaining nodes. Errors: the first sign of trouble, a timeout, or a signal.
    pub async fn run(&mut self) -> anyhow::Result<()> {
        while let Some(node) = self.wait_for_next().await? {
            let done = self.plan.rolled.len();
            let left = self.plan.remaining(&self.survey).len();
            let prefix = format!("{}/{} {}", done + 1, done + left, describe(&node));
            let id = node.id;
            let target = self.plan.target.title();
            let started = Instant::now();

            self.baseline.release(id, &self.survey);
            if node.is_running() {
                let program = node.program.as_ref().map_or("its program".to_owned(), ToString::to_string);
                self.operator.report(&format!("{prefix}: safe to stop; stopping {program}"));
                self.act(Action::Stop, &node, &program).await?;
            }

            self.wait_until_stopped(id).await?;
            self.operator.report(&format!("{prefix}: stopped; starting {target}"));
            self.act(Action::Start, &node, target).await?;

            let program = self.wait_until_back(id).await?;
            self.plan.rolled.push(id);
            self.operator.report(&format!("{prefix}: runs {program}; waiting for full ISRs"));

            self.wait_until_restored().await?;
            self.operator.report(&format!("{prefix}: in sync after {} s", started.elapsed().as_secs()));
            self.pause().await?;
        }

        // An earlier run may have been interrupted after its last start.
        self.wait_until_restored().await
    }

    /// Returns the next node once it is safe to stop or is down, or `None` if no node is left.
    async fn wait_for_next(&mut self) -> anyhow::Result<Option<Node>> {
        self.wait("the next node is safe to stop", OnTrouble::Fail, async |roll| {
            let Self { plan, survey, surveyor, baseline, .. } = roll;

            // A node that is down needs no check, because it is only started.
            let next = plan.remaining(survey).first().copied();
            let Some(node) = next.filter(|node| node.is_running()) else {
                return Ok(Poll::Ready(next.cloned()));
            };

            // A running node must have responded, unless it is a controller that was never reachable from
            // here.
            if node.program.is_none() && (node.is_broker || node.was_reachable) {
                return Ok(Poll::Pending(format!("node {} is starting or stopping", node.id)));
            }

            if let Some(lag) = baseline.lag(survey, Some(node.id)) {
                return Ok(Poll::Pending(lag));
            }

            let limits = match Limits::fetch(surveyor, survey).await {
                Ok(limits) => limits,
                Err(error) => return Ok(Poll::Pending(format!("{error:#}"))),
            };

            // The limits of a large cluster take long to read, and a replica may have failed meanwhile. So
            // the decision is made on a new survey.
            let id = node.id;
            let program = node.program.clone();
            *survey = surveyor.survey().await;
            let next = plan.remaining(survey).first().copied();
            let Some(node) =
                next.filter(|node| node.id == id && node.program == program && node.is_running())
            else {
                return Ok(Poll::Pending(format!("the state of node {id} has changed")));
            };

            plan.check_downtime(survey, &limits)?;
            let obstacle = baseline.obstacle(plan, survey, &limits, id);
            Ok(obstacle.map_or_else(|| Poll::Ready(Some(node.clone())), Poll::Pending))
        })
        .await
    }

    /// Lets the operator perform `action`. After a failure, the survey shows the state that it has left.
    async fn act(&mut self, action: Action, node: &Node, program: &str) -> anyhow::Result<()> {
        let result = self.operator.perform(action, node, program).await;
        if result.is_err() {
            self.survey = self.surveyor.survey().await;
        }
        result
    }

    async fn wait_until_stopped(&mut self, id: BrokerId) -> anyhow::Result<()> {
        let started = Instant::now();
        self.wait(&format!("node {id} has stopped"), OnTrouble::Continue, async |roll| {
            let node = roll.node(id)?;

            // If another voter has failed meanwhile, the quorum has no leader until this node is back.
            let is_needed =
                roll.survey.active_controller.is_none() && started.elapsed() > TROUBLE_DURATION_MAX;
            if is_needed && !node.is_running() {
                return Ok(Poll::Ready(()));
            }

            // A supervisor such as Kubernetes may have started the new program already.
            let is_replaced = node.program.as_ref().is_some_and(|program| roll.plan.target.matches(program));
            if is_replaced {
                return Ok(Poll::Ready(()));
            }

            Ok(Poll::unless(safety::sign_of_running(&roll.survey, node)))
        })
        .await
    }

    /// Waits until the node `id` is up. Returns the name of its program.
    async fn wait_until_back(&mut self, id: BrokerId) -> anyhow::Result<String> {
        self.wait(&format!("node {id} is back"), OnTrouble::Fail, async |roll| {
            let node = roll.node(id)?;
            let target = roll.plan.target;

            if let Some(other) = &node.replaced_by {
                bail!(
                    "{other} responds at the address of node {id}\n  Stop it, and start {} with the node's \
                     own configuration and directories.",
                    target.title()
                );
            }

            Ok(match &node.program {
                Some(program) if !target.matches(program) => bail!(
                    "node {id} has come back as {program}, not as {}\n  Check the start command, and that no \
                     service manager restarts the old program.",
                    target.title()
                ),
                Some(program) if node.is_up() => Poll::Ready(program.to_string()),
                None if node.is_up() => Poll::Ready("a program that cannot be verified from here".to_owned()),
                _ => Poll::Pending(node.error.clone().unwrap_or_else(|| format!("it is {}", node.state()))),
            })
        })
        .await
    }

    /// Waits until the quorum and all ISRs are complete, and restores the preferred leaders.
    async fn wait_until_restored(&mut self) -> anyhow::Result<()> {
        self.wait("the cluster is in sync", OnTrouble::Fail, async |roll| {
            let partitions = safety::not_preferred(&roll.survey);
            let lag = roll.baseline.lag(&roll.survey, None);
            if lag.is_some() || partitions.is_empty() {
                return Ok(Poll::unless(lag));
            }

            // Even after a successful election, the wait goes on until a survey shows the new leaders.
            let election = async {
                roll.client.refresh(&[], AutoCreate::Forbidden).await?;
                roll.client.admin().elect_leaders(ElectionType::Preferred, &partitions).await
            };
            let error = match election.await {
                Ok(results) => results.into_iter().find_map(|(_, result)| result.err()),
                Err(error) => Some(error),
            };

            let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
            let reason = || format!("the preferred leaders are not elected yet: {}", list_partitions(&names));
            Ok(Poll::Pending(error.map_or_else(reason, |error| error.to_string())))
        })
        .await
    }

    /// Watches the cluster for the time of `--pause`, unless no node is left.
    async fn pause(&mut self) -> anyhow::Result<()> {
        let pause = self.pause;
        let started = Instant::now();
        if pause.is_zero() || self.plan.remaining(&self.survey).is_empty() {
            return Ok(());
        }

        self.operator.report(&format!("pausing for {pause:?}"));
        while started.elapsed() < pause {
            // The condition always holds, so this only takes a survey, and waits for any trouble to pass.
            self.wait("the pause has ended", OnTrouble::Fail, async |_| Ok(Poll::Ready(()))).await?;
            self.sleep(pause.saturating_sub(started.elapsed()).min(Duration::from_secs(1))).await?;
        }
        Ok(())
    }

    /// Takes surveys until `check` accepts one. `condition` completes the phrase "waiting until". Errors:
    /// trouble that is certain or has lasted, an error of `check`, the step timeout, or a signal.
    async fn wait<T>(
        &mut self,
        condition: &str,
        on_trouble: OnTrouble,
        check: impl AsyncFn(&mut Self) -> anyhow::Result<Poll<T>>,
    ) -> anyhow::Result<T> {
        let started = Instant::now();
        let timeout = self.step_timeout;
        let mut reported_at = started;
        let mut trouble_since: Option<Instant> = None;

        loop {
            let polled_at = Instant::now();
            self.survey = self.surveyor.survey().await;

            // A sign that may be transient only suspends `check`, until it has lasted for
            // `TROUBLE_DURATION_MAX`.
            let trouble =
                if on_trouble == OnTrouble::Fail { self.baseline.watch(&self.survey) } else { None };
            if trouble.is_some() {
                trouble_since.get_or_insert(polled_at);
            } else {
                trouble_since = None;
            }
            let has_lasted = trouble_since.is_some_and(|since| polled_at - since > TROUBLE_DURATION_MAX);

            let poll = match trouble {
                Some(trouble) if trouble.is_certain || has_lasted => bail!(trouble.message),
                Some(trouble) => Poll::Pending(trouble.message),
                None => check(self).await?,
            };
            let reason = match poll {
                // A signal that arrived during the survey must prevent the next command.
                Poll::Ready(value) => return self.sleep(Duration::ZERO).await.map(|()| value),
                Poll::Pending(reason) => reason,
            };

            ensure!(
                started.elapsed() < timeout,
                "timed out after {timeout:?} (--step-timeout) while waiting until {condition}: {reason}"
            );
            if reported_at.elapsed() > REPORT_INTERVAL {
                self.operator.report_wait(condition, &reason);
                reported_at = Instant::now();
            }

            // After a slow survey, pause for as long as it took, up to `REPORT_INTERVAL`.
            self.sleep(POLL_INTERVAL.max(polled_at.elapsed().min(REPORT_INTERVAL))).await?;
        }
    }

    /// Sleeps. Errors: a signal has arrived.
    async fn sleep(&mut self, duration: Duration) -> anyhow::Result<()> {
        tokio::select! {
            biased;
            () = self.operator.interruption() => bail!("interrupted"),
            () = tokio::time::sleep(duration) => Ok(()),
        }
    }

    fn node(&self, id: BrokerId) -> anyhow::Result<&Node> {
        self.survey.nodes.get(&id).with_context(|| format!("node {id} is no longer a part of the cluster"))
    }
}
