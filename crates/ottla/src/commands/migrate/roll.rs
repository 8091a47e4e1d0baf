//! `ottla migrate roll`: the replacement of a KRaft cluster's nodes, one at a time, in either direction.

mod operator;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use ottla_client::{Client, ElectionType};
use ottla_operations::migrate::roll::{Baseline, Limits, POLL_INTERVAL, Plan, Roll, Target, describe};
use ottla_operations::migrate::survey::{Node, Survey, Surveyor};
use ottla_operations::migrate::way_back::{WayBack, oldest_release};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::passwords::hide_passwords;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::{counted, ids};
use serde_json::{Value, json};

use self::operator::CommandLine;
use super::connection::connect;
use super::status::{node_json, nodes_table};
use crate::cli::migrate::roll::RollOptions;
use crate::commands::cluster::{add_remedy, raw_ids};
use crate::commands::consume::signals::Signals;
use crate::commands::output::print_json;

/// Time for which a reason not to start is checked again. A node that has just stopped, a leader election or
/// a new topic causes one for a moment.
const START_WAIT: Duration = Duration::from_secs(5);

/// Runs `ottla migrate roll`.
pub async fn run(options: RollOptions) -> anyhow::Result<ExitCode> {
    ensure!(!options.step_timeout.0.is_zero(), "--step-timeout must be greater than 0");
    let client = connect(&options.cluster).await?;
    let plan = Plan {
        target: options.to.into(),
        selected: options.node.iter().copied().map(BrokerId).collect_set(),
        accepts_downtime: options.accept_downtime,
        rolled: Vec::new(),
    };
    let mut surveyor = Surveyor::new(&client);
    let (survey, limits) = prepare(&options, &plan, &client, &mut surveyor).await?;
    let baseline = Baseline::new(&plan, &survey);

    if options.mode.is_dry_run {
        print_dry_run(&options, &plan, &survey)?;

        // Only the first node can be checked now. The obstacles of the others depend on the earlier steps.
        let first = plan.remaining(&survey).first().copied().filter(|node| node.is_running());
        if let Some(obstacle) = first.and_then(|node| baseline.obstacle(&plan, &survey, &limits, node.id)) {
            eprintln!("the roll would wait first: {obstacle}");
        }
        options.mode.finish();
        return Ok(ExitCode::SUCCESS);
    }

    let mut operator = CommandLine { options: &options, signals: Signals::install()? };
    let started = Instant::now();
    let mut roll = Roll {
        operator: &mut operator,
        step_timeout: options.step_timeout.0,
        pause: options.pause.0,
        client,
        surveyor,
        survey,
        plan,
        baseline,
    };
    let result = roll.run().await;
    let Roll { survey, plan, .. } = roll;

    if options.output.json {
        let printed = print_json(&json!({
            "to": plan.target.name(),
            "rolled": raw_ids(&plan.rolled),
            "left": plan.remaining(&survey).iter().map(|node| node.id.0).collect::<Value>(),
            "nodes": survey.nodes.values().map(|node| node_json(&survey, node)).collect::<Value>(),
            "seconds": started.elapsed().as_secs_f64(),
            "error": result.as_ref().err().map(|error| json!({ "message": format!("{error:#}") })),
        }));
        // A failure to print, such as a full disk, must not replace the error of the roll.
        if result.is_ok() {
            printed?;
        }
    }

    result.map_err(|error| anyhow!("{error:#}\n\n{}", way_out(&plan, &survey)))?;

    let nodes = if plan.selected.is_empty() { "every node" } else { "every selected node" };
    let summary = match plan.rolled.len() {
        0 => "nothing to do".to_owned(),
        count => format!(
            "rolled {} in {}",
            counted(count, "node"),
            ottla_reports::format::duration(started.elapsed().as_secs() as f64)
        ),
    };
    report(&options, &format!("{summary}: {nodes} runs {}", plan.target.title()));
    Ok(ExitCode::SUCCESS)
}

/// Returns the survey from which the roll starts, and prints the warnings.
///
/// Errors: the roll is refused. Nothing has changed then.
async fn prepare(
    options: &RollOptions,
    plan: &Plan,
    client: &Client,
    surveyor: &mut Surveyor,
) -> anyhow::Result<(Survey, Limits)> {
    let started = Instant::now();
    let (survey, limits) = loop {
        let survey = surveyor.survey().await;
        let limits = Limits::fetch(surveyor, &survey).await;
        match limits.and_then(|limits| plan.check_start(&survey, &limits).map(|()| limits)) {
            Ok(limits) => break (survey, limits),

            // No waiting helps a cluster with ZooKeeper. `check_cluster` rejects it below.
            Err(_) if survey.is_zookeeper_mode => break (survey, Limits::default()),
            Err(error) if started.elapsed() > START_WAIT => return Err(error),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };

    let way_back = match plan.target {
        Target::Kafka => WayBack::fetch(surveyor, &survey).await?,
        Target::Ottla => WayBack::default(),
    };
    plan.check_cluster(&survey, &way_back)?;
    ensure!(
        options.stop.is_some() || options.mode.is_dry_run || operator::can_prompt(),
        "there is no terminal to prompt on\n  Pass the commands that stop and start a node with --stop and \
         --start."
    );

    if plan.target == Target::Ottla {
        super::check::check_roll(client, surveyor, &survey, |id| plan.includes(id)).await?;
    }
    plan.check_downtime(&survey, &limits)?;

    let remaining = plan.remaining(&survey);

    // Expand the commands of all nodes now, so that none fails for that reason in the middle of the roll.
    for node in &remaining {
        commands_of(options, node)?;
    }

    if survey.active_controller.is_some() {
        // An election of no partition shows whether the user may restore the preferred leaders.
        let election = client.admin().elect_leaders(ElectionType::Preferred, &[]).await;
        election.map_err(|error| add_remedy(error.into()))?;
    }

    if !remaining.is_empty() && !options.accept_warnings {
        way_back.check_warnings()?;
    }
    for warning in way_back.warnings.iter().chain(&plan.downtime(&survey, &limits)) {
        eprintln!("warning: {warning}");
    }
    if plan.target == Target::Kafka
        && !remaining.is_empty()
        && let Some(release) = oldest_release(&survey.features)
    {
        report(options, &format!("the feature levels need Apache Kafka {release} or newer"));
    }
    Ok((survey, limits))
}

/// Returns the operator's commands that `node` needs. Errors: one cannot be expanded.
fn commands_of(options: &RollOptions, node: &Node) -> anyhow::Result<Vec<String>> {
    let stop = if node.is_running() { options.stop.as_ref() } else { None };

    let mut commands = Vec::new();
    for template in stop.into_iter().chain(&options.start) {
        let command = operator::expand(template, node)?;
        commands.push(hide_passwords(&command).into_owned());
    }
    Ok(commands)
}

fn print_dry_run(options: &RollOptions, plan: &Plan, survey: &Survey) -> anyhow::Result<()> {
    let remaining = plan.remaining(survey);
    let mut list = Vec::new();
    for (index, node) in remaining.iter().enumerate() {
        let action = if node.is_running() { "stop it, and start" } else { "start" };
        let position = index + 1;
        let target = plan.target.title();
        report(
            options,
            &format!("{position}/{} {}: would {action} {target}", remaining.len(), describe(node)),
        );

        let mut json = node_json(survey, node);
        let commands = commands_of(options, node)?;
        for command in &commands {
            report(options, &format!("  {command}"));
        }
        json["commands"] = commands.into();
        list.push(json);
    }

    if remaining.is_empty() {
        report(options, &format!("nothing to do: the nodes run {}", plan.target.title()));
    }
    if options.output.json {
        print_json(&list.into())?;
    }
    Ok(())
}

/// Returns the state of the cluster after a roll has stopped, and the ways to proceed from there.
fn way_out(plan: &Plan, survey: &Survey) -> String {
    let mut lines: Vec<String> = nodes_table(survey).lines().collect();
    lines.push(String::new());

    let down = survey.ids(|node| !node.is_running());
    let has_broker = survey.nodes.values().any(|node| node.is_serving);
    match down.len() {
        0 => {}
        1 if has_broker => lines.push(format!("Down: {}. The next run starts that node first.", ids(&down))),
        1 => lines.push(format!("Down: {}.", ids(&down))),
        _ => lines.push(format!("Down: {}. The next run starts at most one node that is down.", ids(&down))),
    }

    lines.push(if has_broker {
        format!(
            "To continue, run this command again, with `-b {}` if its bootstrap server is down.",
            survey.bootstrap_servers().escape_debug()
        )
    } else {
        "To continue, start a broker by hand, with Kafka's configuration file, because this command needs \
         one. Then run it again."
            .to_owned()
    });
    let opposite = plan.target.opposite().name();
    lines.push(format!("To go back, run it with `--to {opposite}` and the commands for that direction."));
    lines.join("\n")
}

/// Prints a line of progress: to standard error if standard output carries JSON. A failure to print is
/// ignored, because it must not end a roll while a node is stopped.
fn report(options: &RollOptions, line: &str) {
    if options.output.json {
        eprintln!("{line}");
    } else {
        drop(crate::commands::output::print(&format!("{line}\n")));
    }
}

#[cfg(test)]
mod tests {
    use ottla_operations::migrate::survey::example::{cluster, stop};

    use super::*;

    #[test]
    fn only_broker_must_be_started_by_hand_after_a_failure() {
        let plan =
            Plan { target: Target::Ottla, selected: [].into(), accepts_downtime: false, rolled: Vec::new() };
        for (programs, expected, wrong) in
            [("kkk", "starts that node", "by hand"), ("k", "by hand", "next run")]
        {
            let mut survey = cluster(programs);
            stop(&mut survey, 1);
            let text = way_out(&plan, &survey);
            assert!(text.contains(expected) && !text.contains(wrong), "{text}");
        }
    }
}
