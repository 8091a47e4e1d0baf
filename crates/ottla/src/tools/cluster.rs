//! The tools that health checks call. Source: Kafka `BrokerApiVersionsCommand`, `ClusterTool` and
//! `MetadataQuorumCommand`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use ottla_client::{ApiError, QuorumDescription};
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::describe_quorum_response::ReplicaState;
use tokio::time::{sleep, timeout};

use super::connection::{Brokers, connect};
use super::join;

#[derive(Args)]
pub struct ApiVersionsOptions {
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Args)]
pub struct ClusterOptions {
    #[arg(value_parser = ["cluster-id"])]
    command: String,
    #[command(flatten)]
    brokers: Brokers,
    /// The same as --command-config
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Args)]
pub struct QuorumOptions {
    #[arg(value_parser = ["describe"])]
    command: String,
    #[command(flatten)]
    brokers: Brokers,
    /// Print a summary
    #[arg(long, required = true)]
    status: bool,
}

#[derive(Args)]
pub struct CubOptions {
    #[arg(value_parser = ["kafka-ready"])]
    command: String,
    /// Number of brokers to wait for
    expected_brokers: usize,
    /// Maximum time to wait, in seconds
    timeout: u64,
    #[command(flatten)]
    brokers: Brokers,
    /// The same as --command-config
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The security protocol of the listener
    #[arg(long, short = 's', value_name = "NAME")]
    security_protocol: Option<String>,
}

pub async fn print_api_versions(options: ApiVersionsOptions) -> anyhow::Result<ExitCode> {
    let client = connect(&options.brokers.properties()?, Some(Duration::ZERO)).await?;
    for broker in client.cluster().brokers.values() {
        let rack = broker.rack.as_deref().unwrap_or("null");
        let node = format!("{} (id: {} rack: {rack} isFenced: false)", broker.address, broker.id);
        let connection = match client.connection(broker.id).await {
            Ok(connection) => connection,
            Err(error) => {
                outln!("{node} -> ERROR: {error}");
                continue;
            }
        };

        let lines = connection.versions().iter().map(|(key, range)| {
            let (first, last) = range.into_inner();
            let versions = if first == last { first.to_string() } else { format!("{first} to {last}") };
            match ApiKey::try_from(key) {
                Ok(api) => format!("\t{}({key}): {versions} [usable: {last}]", api.name()),
                Err(_) => format!("\tUNKNOWN({key}): {versions}"),
            }
        });
        outln!("{node} -> (\n{}\n)", join(lines, ",\n"));
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn print_cluster_id(mut options: ClusterOptions) -> anyhow::Result<ExitCode> {
    options.brokers.command_config = options.config.or(options.brokers.command_config);
    let cluster = options.brokers.connect().await?.admin().describe_cluster().await?;
    outln!("Cluster ID: {}", cluster.cluster_id);
    Ok(ExitCode::SUCCESS)
}

/// Prints the output of `kafka-metadata-quorum describe --status`.
pub async fn print_quorum_status(options: QuorumOptions) -> anyhow::Result<ExitCode> {
    let client = options.brokers.connect().await?;
    let cluster_id = client.admin().describe_cluster().await?.cluster_id;

    // `describe_quorum` retries until there is a leader, but its result lacks the endpoints. So it only
    // serves as a wait, and the request is then sent again directly.
    client.admin().describe_quorum().await?;
    let response = client.send_to_any(&QuorumDescription::request()).await?;
    let quorum =
        response.topics.iter().flat_map(|topic| &topic.partitions).next().context("the quorum is unknown")?;
    ApiError::check(quorum.error_code, quorum.error_message.clone())?;

    let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id);
    let leader = leader.context("the quorum has no leader")?;

    // The lag is that of the voter with the shortest log. A timestamp of -1 is unknown.
    let slowest = quorum
        .current_voters
        .iter()
        .fold(leader, |a, b| if b.log_end_offset < a.log_end_offset { b } else { a });
    let lag_ms = match [leader, slowest].map(|voter| voter.last_caught_up_timestamp) {
        [-1, _] | [_, -1] => -1,
        [leader, slowest] => leader - slowest,
    };

    let describe = |replica: &ReplicaState| {
        let directory = replica.replica_directory_id;
        let directory =
            (directory != Default::default()).then(|| format!(", \"directoryId\": \"{directory}\""));
        let listeners = response
            .nodes
            .iter()
            .filter(|node| node.node_id == replica.replica_id)
            .flat_map(|node| &node.listeners);
        let endpoints = join(
            listeners.map(|listener| format!("\"{}://{}:{}\"", listener.name, listener.host, listener.port)),
            ", ",
        );
        let endpoints =
            if endpoints.is_empty() { endpoints } else { format!(", \"endpoints\": [{endpoints}]") };
        format!("{{\"id\": {}{}{endpoints}}}", replica.replica_id, directory.unwrap_or_default())
    };
    let list = |replicas: &[ReplicaState]| format!("[{}]", join(replicas.iter().map(describe), ", "));

    for (label, value) in [
        ("ClusterId:", cluster_id),
        ("LeaderId:", quorum.leader_id.to_string()),
        ("LeaderEpoch:", quorum.leader_epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", (leader.log_end_offset - slowest.log_end_offset).to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", list(&quorum.current_voters)),
        ("CurrentObservers:", list(&quorum.observers)),
    ] {
        outln!("{label:24}{value}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs `cub kafka-ready`: waits until the cluster has the expected number of brokers.
pub async fn wait_for_brokers(mut options: CubOptions) -> anyhow::Result<ExitCode> {
    options.brokers.command_config = options.config.or(options.brokers.command_config);
    let mut properties = options.brokers.properties()?;
    if let Some(protocol) = &options.security_protocol {
        properties.set("security.protocol", protocol);
    }

    let expected = options.expected_brokers;
    let mut found = 0;
    let waiting = async {
        let client = connect(&properties, Some(Duration::MAX)).await?;
        loop {
            found = client
                .refresh(&[], ottla_client::AutoCreate::Forbidden)
                .await
                .map_or(0, |cluster| cluster.brokers.len());
            if found >= expected {
                return Ok(ExitCode::SUCCESS);
            }
            sleep(Duration::from_millis(200)).await;
        }
    };

    match timeout(Duration::from_secs(options.timeout), waiting).await {
        Ok(result) => result,
        Err(_) => bail!("expected {expected} brokers, but found {found} within {} s", options.timeout),
    }
}
