//! `ottla migrate status`: the program of each node, the ways back to Apache Kafka, and the next step.

use std::process::ExitCode;

use anyhow::bail;
use ottla_operations::migrate::level_name;
use ottla_operations::migrate::program::Program;
use ottla_operations::migrate::survey::{Node, Survey, Surveyor};
use ottla_operations::migrate::way_back::{WayBack, oldest_release};
use ottla_protocol::types::BrokerId;
use ottla_reports::format::ids;
use serde_json::{Value, json};

use super::connection::connect;
use super::finalize::raises_levels;
use crate::cli::migrate::status::StatusOptions;
use crate::commands::cluster::raw_ids;
use crate::commands::output::{Table, print, print_json, print_table, table};

/// Runs `ottla migrate status`.
pub async fn run(options: StatusOptions) -> anyhow::Result<ExitCode> {
    let client = connect(&options.cluster).await?;
    let mut surveyor = Surveyor::new(&client);
    let mut survey = surveyor.survey().await;
    check_response(&survey)?;

    let way_back = WayBack::fetch(&surveyor, &survey).await?;
    survey.features.retain(|_, level| *level > 0);
    if options.output.json {
        print_json(&to_json(&survey, &way_back))?;
    } else {
        print_table(&nodes_table(&survey))?;
        print(&format!("\n{}\n", summary(&survey, &way_back).join("\n")))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Errors: no broker has responded at its advertised address, so even the mode of the cluster is unknown.
fn check_response(survey: &Survey) -> anyhow::Result<()> {
    if survey.nodes.values().any(|node| node.is_serving) {
        return Ok(());
    }
    let cause = survey.nodes.values().find_map(|node| node.error.as_deref());
    bail!(
        "no broker responds at its advertised address{}\n  Run this command where the brokers are reachable.",
        cause.map(|cause| format!(": {cause}")).unwrap_or_default()
    )
}

/// Returns the table with one row for each node.
pub fn nodes_table(survey: &Survey) -> Table {
    let mut table = table(&["NODE", "ROLES", "HOST", "STATE", "PROGRAM"]);
    for node in survey.nodes.values() {
        let active = if survey.active_controller == Some(node.id) { " (active)" } else { "" };
        let unknown = if node.is_running() { "unknown" } else { "-" };
        table.add_row([
            node.id.to_string(),
            format!("{}{active}", node.roles()),
            node.host().unwrap_or("-").escape_debug().to_string(),
            node.state().to_owned(),
            node.program.as_ref().map_or_else(|| unknown.to_owned(), Program::to_string),
        ]);
    }
    table
}

/// Returns the JSON of one node.
pub fn node_json(survey: &Survey, node: &Node) -> Value {
    json!({
        "id": node.id.0,
        "roles": node.roles().split(',').collect::<Vec<_>>(),
        "host": node.host(),
        "is_active_controller": survey.active_controller == Some(node.id),
        "state": node.state(),
        "program": node.program.as_ref().map(Program::name),
        "version": node.program.as_ref().and_then(Program::version),
        "error": node.error.as_ref().filter(|_| node.program.is_none()),
    })
}

fn to_json(survey: &Survey, way_back: &WayBack) -> Value {
    json!({
        "mode": if survey.is_zookeeper_mode { "zookeeper" } else { "kraft" },
        "nodes": survey.nodes.values().map(|node| node_json(survey, node)).collect::<Value>(),
        "quorum_error": survey.quorum_error,
        "features": survey.features,
        "back_to_zookeeper": {
            "is_possible": way_back.is_zookeeper_rollback_enabled,
            "brokers_not_started": raw_ids(&not_started(survey, way_back)),
        },
        "back_to_kraft": {
            "is_possible": !survey.is_zookeeper_mode && !way_back.is_zookeeper_rollback_enabled && way_back.corrupt_ranges.is_empty(),
            "oldest_release": oldest_release(&survey.features).map(|release| release.to_string()),
            "warnings": way_back.warnings,
            "corrupt_ranges": way_back.corrupt_ranges,
        },
        "next_step": next_step(survey, way_back),
    })
}

fn summary(survey: &Survey, way_back: &WayBack) -> Vec<String> {
    let mut lines = Vec::new();
    for node in survey.nodes.values().filter(|node| node.is_running() && node.program.is_none()) {
        let reason = node.error.as_deref().unwrap_or("its address is unknown");
        lines.push(format!("the program of node {} is unknown: {reason}", node.id));
    }
    lines.extend(survey.quorum_error.iter().map(|error| format!("no active controller: {error}")));

    if survey.is_zookeeper_mode {
        lines.push("mode: ZooKeeper".to_owned());
    } else {
        let levels =
            survey.features.iter().map(|(name, level)| format!("{name}={}", level_name(name, *level)));
        lines.push(format!("feature levels: {}", levels.collect::<Vec<_>>().join(", ")));

        let release = oldest_release(&survey.features).map_or_else(
            || "a release with these feature levels".to_owned(),
            |release| format!("{release} or newer"),
        );
        let (zookeeper, kraft) = if way_back.is_zookeeper_rollback_enabled {
            ("possible, with `ottla migrate rollback`", "only after `ottla migrate finalize`".into())
        } else {
            ("not possible", format!("possible, to {release}"))
        };
        let kraft = way_back.obstacle().map_or(kraft, |reason| format!("blocked: {reason}"));
        lines.push(format!("back to Kafka with ZooKeeper: {zookeeper}"));
        lines.push(format!("back to Kafka with KRaft: {kraft}"));
        lines.extend(way_back.warnings.iter().map(|warning| format!("  {warning}")));
    }

    lines.push(format!("next step: {}", next_step(survey, way_back)));
    lines
}

/// Returns the brokers of a cluster from ZooKeeper that have replicas, but have never run Ottla.
fn not_started(survey: &Survey, way_back: &WayBack) -> Vec<BrokerId> {
    survey.ids(|node| way_back.is_zookeeper_rollback_enabled && node.is_broker && !node.is_registered)
}

fn next_step(survey: &Survey, way_back: &WayBack) -> String {
    let with = |is_ottla| {
        survey.ids(|node| node.program.as_ref().is_some_and(|program| program.is_ottla() == is_ottla))
    };
    let ottla = with(true);
    let kafka = with(false);
    let not_started = not_started(survey, way_back);
    let down = survey.ids(|node| !node.is_running());
    let unknown = survey.ids(|node| node.program.is_none());

    if survey.is_zookeeper_mode {
        "run `ottla migrate check --config FILE` on every broker".to_owned()
    } else if !not_started.is_empty() {
        format!("start Ottla on the imported brokers that have not started yet: {}", ids(&not_started))
    } else if !down.is_empty() && way_back.is_zookeeper_rollback_enabled {
        format!(
            "start the nodes that are down ({}); if a rollback has begun, complete it on every node instead",
            ids(&down)
        )
    } else if !down.is_empty() {
        format!(
            "start the nodes that are down ({}); if a roll was interrupted, run it again instead",
            ids(&down)
        )
    } else if way_back.is_zookeeper_rollback_enabled {
        "run `ottla migrate finalize` when ZooKeeper-mode Kafka is no longer needed".to_owned()
    } else if ottla.is_empty() {
        "run `ottla migrate check --config FILE` on every node, then `ottla migrate roll --to ottla`"
            .to_owned()
    } else if !kafka.is_empty() {
        "continue with `ottla migrate roll --to ottla`, or go back with `--to kafka`".to_owned()
    } else if !unknown.is_empty() {
        format!("run this command where the nodes {} are reachable, to see their program", ids(&unknown))
    } else if raises_levels(&survey.features) {
        "run `ottla migrate finalize` to raise the feature levels, which limits the way back".to_owned()
    } else {
        "none: every node runs Ottla, and the migration is final".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use ottla_operations::migrate::survey::example::{cluster, finalized, stop};

    use super::*;

    #[test]
    fn next_step_follows_the_programs_and_the_origin() {
        let kraft = WayBack::default();
        let zookeeper = WayBack { is_zookeeper_rollback_enabled: true, ..WayBack::default() };
        assert!(next_step(&cluster("kkk"), &kraft).contains("migrate check"));
        assert!(next_step(&cluster("okk"), &kraft).starts_with("continue"));
        assert!(next_step(&cluster("ooo"), &kraft).contains("migrate finalize"));
        assert!(next_step(&finalized(), &kraft).starts_with("none"));
        assert!(next_step(&cluster("ooo"), &zookeeper).contains("finalize"));
        let mut survey = cluster("ooo");
        stop(&mut survey, 3);
        assert!(next_step(&survey, &zookeeper).contains("down (3); if a rollback has begun"));
        assert!(next_step(&survey, &kraft).contains("down (3); if a roll was interrupted"));
        survey.nodes.get_mut(&BrokerId(3)).unwrap().is_registered = false;
        assert!(next_step(&survey, &zookeeper).ends_with("not started yet: 3"));
    }

    #[test]
    fn cluster_without_a_responding_broker_is_an_error() {
        let mut survey = cluster("ok");
        stop(&mut survey, 1);
        assert!(check_response(&survey).is_ok());
        stop(&mut survey, 2);
        assert!(check_response(&survey).is_err());
    }
}
