//! `ottla migrate check`: the report on whether a Kafka cluster can move to Ottla. Nothing is changed.
//!
//! ```text
//! files and znodes ─► ottla_server::preflight ─┐
//!                                              ├─► assessment (health, identity, settings, plan) ─► report
//! Kafka's APIs ─────► survey, inventory ───────┘
//! ```

mod assessment;
mod health;
mod identity;
mod inventory;
mod plan;
mod report;
mod schemas;
mod settings;

use std::fmt::Display;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use ottla_client::{Address, Client, ClientOptions};
use ottla_config::problem::Problem;
use ottla_metadata::config::broker_def;
use ottla_operations::migrate::survey::{Survey, Surveyor};
use ottla_protocol::passwords::hide_passwords;
use ottla_protocol::types::BrokerId;
use ottla_reports::format::shell_quote;
use ottla_server::preflight::{self, LocalNode, Progress};

use self::assessment::{Facts, LiveCluster};
use self::inventory::Inventory;
use self::plan::NodeOptions;
use self::report::Verdict;
use super::connection::{check_membership, connect};
use crate::cli::migrate::check::CheckOptions;
use crate::cli::{ClusterOptions, ServeOptions};
use crate::commands::block_on;
use crate::commands::connection::{close, has_credentials, names_brokers};
use crate::commands::output::{print, print_json};

/// Maximum number of names in one problem.
const LISTED_MAX: usize = 8;

/// Runs `ottla migrate check`.
pub fn run(options: CheckOptions) -> anyhow::Result<ExitCode> {
    let CheckOptions { output, serve, cluster } = options;
    ensure!(!serve.ephemeral, "--ephemeral has no cluster to check");
    ensure!(!cluster.timeout.0.is_zero(), "--timeout must be greater than 0");

    let node_options = node_options(&serve);
    let local = preflight::inspect(&serve.into_options());
    let node = local.as_ref().and_then(|local| local.node.as_ref());

    // Brokers that the options name come first. Otherwise connect as the local node itself would.
    let live = block_on(async {
        let connected = match node {
            _ if names_brokers(&cluster)? || local.is_none() => Some(connect(&cluster).await),
            Some(node) => connect_as(node, &cluster).await,
            None => None,
        };
        Ok(match connected {
            Some(Ok(client)) => Some(Ok(examine(&client, node).await)),
            Some(Err(error)) => Some(Err(format!("{error:#}"))),
            None => None,
        })
    })?;

    let connection_options =
        connection_options(&cluster, node, live.as_ref().and_then(|live| live.as_ref().ok()));
    let report = assessment::assess(&Facts { local, live, node_options, connection_options });

    if output.json {
        print_json(&serde_json::to_value(&report)?)?;
    } else {
        print(&report)?;
    }
    Ok(if report.verdict == Verdict::Unsafe { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Checks for the blockers of a roll to Ottla that no waiting removes: the settings, the feature levels and
/// the permissions that `ottla migrate check` would report without a configuration file. The settings of a
/// node count only if `is_rolled` returns `true` for it.
///
/// Errors: there is a blocker. The message lists all.
pub async fn check_roll(
    client: &Client,
    surveyor: &Surveyor,
    survey: &Survey,
    is_rolled: impl Fn(BrokerId) -> bool,
) -> anyhow::Result<()> {
    let mut inventory = Inventory::collect(client, surveyor, survey, &client.options().connection).await;
    inventory.nodes.retain(|id, _| is_rolled(*id));

    let mut problems = settings::problems(survey, &inventory, settings::Known::default());
    problems.extend(health::reassignments(&inventory).into_iter().chain(inventory.failures));

    let blockers = problems.iter().filter(|problem| problem.is_blocker());
    let lines: Vec<_> = blockers.map(Problem::to_string).collect();
    ensure!(
        lines.is_empty(),
        "the cluster cannot move to Ottla:\n  * {}\n  `ottla migrate check` prints the whole report.",
        lines.join("\n  * ")
    );
    Ok(())
}

/// Connects to the inter-broker listeners of the local node's cluster. Returns `None` if no broker is
/// expected to run, or the node knows none.
async fn connect_as(node: &LocalNode, options: &ClusterOptions) -> Option<anyhow::Result<Client>> {
    let addresses = match &node.zookeeper {
        Some(state) if state.progress == Progress::Unclaimed => state.kafka_brokers.clone(),
        Some(state) if matches!(state.progress, Progress::Claimed | Progress::RollingBack) => Vec::new(),
        _ => Vec::from_iter(node.inter_broker.clone()),
    };
    if addresses.is_empty() {
        return None;
    }

    let list = addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(",");

    if has_credentials(options) {
        let mut options = options.clone();
        options.settings.bootstrap_server = Some(list);
        return Some(connect(&options).await);
    }

    // Without credentials in the options, use those of the node's inter-broker listener.
    let connect = async {
        let connection = node.broker_connection.clone();
        let mut connection =
            connection.context("the credentials of the inter-broker listener are unusable")?;
        let api_timeout = options.timeout.0;
        connection.connect_timeout = api_timeout;
        connection.request_timeout = api_timeout;
        connection.client_id = options.settings.client_id.clone().unwrap_or_else(|| "ottla-cli".to_owned());
        let client = ClientOptions { api_timeout, connection, ..ClientOptions::default() };
        anyhow::Ok(Client::builder(list).options(client).connect().await?)
    };
    let remedy = "Start the node, or name a running broker with --bootstrap-server and its credentials.";
    Some(connect.await.map_err(|error| anyhow!("{error:#}\n  {remedy}")).and_then(check_membership))
}

async fn examine(client: &Client, node: Option<&LocalNode>) -> LiveCluster {
    let mut surveyor = Surveyor::new(client);
    let survey = surveyor.survey().await;
    let own = &client.options().connection;
    let controller_options = node.and_then(|node| node.controller_connection.as_ref()).unwrap_or(own);
    let inventory = Inventory::collect(client, &surveyor, &survey, controller_options).await;
    let schema_warnings = schemas::warnings(client, &survey).await;
    close(client).await;

    let is_secured = own.tls.is_some() || own.sasl.is_some();
    LiveCluster {
        cluster_id: client.cluster().cluster_id.clone(),
        survey,
        inventory,
        schema_warnings,
        is_secured,
    }
}

/// Returns the options that describe the node, as they are repeated in the plan.
fn node_options(options: &ServeOptions) -> NodeOptions {
    let path = |path: Option<&PathBuf>| path.map(|path| path.display().to_string());
    let identity = [
        ("--config", path(options.config.as_ref().or(options.config_file.as_ref()))),
        ("--data-dir", path(options.data_dir.as_ref())),
        ("--node-id", options.node_id.map(|id| id.to_string())),
        ("--zookeeper", options.zookeeper.clone()),
    ];
    let others = [
        ("--listen", options.listen.clone()),
        ("--advertise", options.advertise.clone()),
        ("--controller-listen", options.controller_listen.clone()),
        ("--http-listen", options.http_listen.clone()),
        ("--cluster-id", options.cluster_id.clone()),
    ];

    // The report must contain no secret, so a placeholder replaces the value of a sensitive or unknown key.
    let set = options.set.iter().filter_map(|item| {
        let key = item.split_once('=')?.0;
        let is_public = broker_def(key.trim()).is_some_and(|def| !def.is_sensitive());
        Some((
            "--set",
            Some(if is_public { hide_passwords(item).into_owned() } else { format!("{key}=VALUE") }),
        ))
    });

    let format = |(flag, value): (&str, Option<String>)| Some(format!(" {flag} {}", shell_quote(&value?)));
    let rollback: String = identity.into_iter().chain(set).filter_map(format).collect();
    let others: String = others.into_iter().filter_map(format).collect();
    NodeOptions { serve: format!("{rollback}{others}"), rollback }
}

/// Returns the options with which the commands of the plan reach the cluster.
fn connection_options(
    options: &ClusterOptions,
    node: Option<&LocalNode>,
    live: Option<&LiveCluster>,
) -> String {
    let listed = live.map(|live| live.survey.bootstrap_servers()).filter(|list| !list.is_empty());
    let own = || Some(node?.inter_broker.as_ref()?.to_string());
    let bootstrap = listed.or_else(|| options.settings.bootstrap_server.clone()).or_else(own);

    let is_node_secured = || {
        let connection = node.and_then(|node| node.broker_connection.as_ref());
        connection.is_some_and(|connection| connection.tls.is_some() || connection.sasl.is_some())
    };
    let credentials = match (&options.settings.command_config, &options.profile) {
        (Some(path), _) => format!(" --command-config {}", shell_quote(&path.to_string_lossy())),
        (None, Some(name)) => format!(" --profile {}", shell_quote(name)),
        _ if live.map_or_else(is_node_secured, |live| live.is_secured) => {
            " --command-config admin.properties".into()
        }
        _ => String::new(),
    };
    bootstrap.map(|list| format!(" --bootstrap-server {}", shell_quote(&list))).unwrap_or_default()
        + &credentials
}

/// Lists the first [`LISTED_MAX`] of `names`, and counts the others.
fn abbreviated(names: impl IntoIterator<Item = impl Display>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<_> = names.by_ref().take(LISTED_MAX).map(|name| name.to_string()).collect();
    match names.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
