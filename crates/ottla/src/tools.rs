//! Kafka's everyday tools, for the scripts, health checks and tutorials that call them. The binary acts as a
//! tool if it is started under that name, with or without `.sh`, or with the name as its first argument.
//!
//! Standard output and exit codes are those of Kafka 4.3, also where a failure exits with 0. Lists that Kafka
//! prints in the order of a hash table are sorted. Standard error has Ottla's own messages.

/// Prints a line to standard output, and returns from the function if that fails.
macro_rules! outln {
    ($($argument:tt)*) => {{
        let line = format!($($argument)*) + "\n";
        std::io::Write::write_all(&mut crate::commands::terminal::stdout(), line.as_bytes())?
    }};
}

mod acls;
mod cluster;
mod configs;
mod connection;
mod consumer;
mod groups;
mod java;
mod offsets;
mod producer;
mod topics;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser};
use ottla_client::EachResult;
use regex::Regex;

use crate::commands::block_on;

/// The release of Kafka whose tools are imitated.
const KAFKA_VERSION: &str = "4.3.1";
/// The id of the words that belong to no option.
const STRAY: &str = "stray";

#[derive(Parser)]
#[command(multicall = true, disable_help_subcommand = true)]
enum Tool {
    /// Add, remove and list ACLs
    KafkaAcls(acls::Options),
    /// List the API versions of each broker
    KafkaBrokerApiVersions(cluster::ApiVersionsOptions),
    /// Print the cluster id
    KafkaCluster(cluster::ClusterOptions),
    /// Describe and alter configs, quotas and SCRAM credentials
    KafkaConfigs(configs::Options),
    /// Print the records of topics
    KafkaConsoleConsumer(consumer::Options),
    /// Send the lines of standard input to a topic
    KafkaConsoleProducer(producer::Options),
    /// List, describe, reset and delete consumer groups
    KafkaConsumerGroups(groups::Options),
    /// Print the offsets of partitions
    KafkaGetOffsets(offsets::Options),
    /// Describe the controller quorum
    KafkaMetadataQuorum(cluster::QuorumOptions),
    /// Create, list, describe, alter and delete topics
    KafkaTopics(topics::Options),
    /// Wait until enough brokers are available, as Confluent's utility does
    Cub(cluster::CubOptions),
}

/// The name of each tool, and the commands that replace it.
const EQUIVALENTS: [(&str, &str); 11] = [
    ("kafka-acls", "`ottla acl`"),
    ("kafka-broker-api-versions", "`ottla cluster`"),
    ("kafka-cluster", "`ottla cluster`"),
    ("kafka-configs", "`ottla topic alter`, `ottla broker alter`, `ottla user` and `ottla quota`"),
    ("kafka-console-consumer", "`ottla consume`"),
    ("kafka-console-producer", "`ottla produce`"),
    ("kafka-consumer-groups", "`ottla group`"),
    ("kafka-get-offsets", "`ottla topic describe`"),
    ("kafka-metadata-quorum", "`ottla cluster quorum`"),
    ("kafka-topics", "`ottla topic`"),
    ("cub", "`ottla health`"),
];

/// Runs the tool that `arguments`, which start with the program's name, select. Returns `None` if there is
/// none.
pub fn run(arguments: &[OsString]) -> Option<anyhow::Result<ExitCode>> {
    // The name is that of the program, as in `kafka-topics.sh --list`, or the first argument, as in `ottla
    // kafka-topics --list`.
    let (index, (name, equivalent)) = arguments.iter().take(2).enumerate().find_map(|(index, word)| {
        let name = Path::new(word).file_name()?.to_str()?.trim_end_matches(".sh");
        Some((index, EQUIVALENTS.into_iter().find(|(known, _)| *known == name)?))
    })?;

    let result = parse(name, equivalent, &arguments[index + 1..]).and_then(|tool| match tool {
        Some(tool) => block_on(dispatch(tool)),
        None => Ok(ExitCode::SUCCESS),
    });
    Some(result)
}

/// Parses the `arguments` of the tool `name`. Returns `None` if it has printed the version, and exits with 0
/// after the help. A usage error is returned, so that the exit code is 1 as in Kafka, and not the parser's 2.
fn parse(name: &str, equivalent: &str, arguments: &[OsString]) -> anyhow::Result<Option<Tool>> {
    if arguments.iter().any(|word| word == "--version") {
        outln!("{KAFKA_VERSION} (Ottla {})", env!("CARGO_PKG_VERSION"));
        return Ok(None);
    }

    let remedy =
        format!("This is Ottla's version of {name}, with its common options. See also {equivalent}.");
    let command = Tool::command().mut_subcommand(name, |tool| {
        // Kafka's parser accepts repeated flags, stray words, and every unambiguous prefix of an option.
        let stray = Arg::new(STRAY).num_args(1..).action(ArgAction::Append).hide(true);
        let tool = if tool.get_positionals().next().is_none() { tool.arg(stray) } else { tool };
        let tool = tool.mut_args(|arg| match (arg.get_action(), arg.get_id().clone()) {
            (ArgAction::SetTrue, id) => arg.overrides_with(id),
            _ => arg,
        });
        tool.after_help(&remedy)
            .infer_long_args(true)
            .allow_negative_numbers(true)
            .arg_required_else_help(true)
    });

    // Kafka's parser also accepts a long option with one dash, so `-topic` becomes `--topic`.
    let with_dashes = |word: &OsString| match word.as_encoded_bytes() {
        [b'-', b'a'..=b'z', b'a'..=b'z', b'a'..=b'z', ..] => format!("-{}", word.display()).into(),
        _ => word.clone(),
    };

    let error = match command
        .try_get_matches_from([name.into()].into_iter().chain(arguments.iter().map(with_dashes)))
    {
        Ok(matches) => {
            let stray = matches.subcommand().and_then(|(_, own)| own.try_get_many::<String>(STRAY).ok()?);
            for word in stray.into_iter().flatten() {
                eprintln!("warning: `{word}` is not the value of an option");
            }
            return Ok(Some(Tool::from_arg_matches(&matches)?));
        }
        Err(error) => error,
    };

    // The error names Ottla's own command, because the option may exist in Kafka but not in this version.
    let unknown = error.get(ContextKind::InvalidArg).or(error.get(ContextKind::InvalidSubcommand));
    Err(match (error.kind(), unknown.map(ToString::to_string).as_deref()) {
        (ErrorKind::DisplayHelp, _) => error.exit(),
        (ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand, _) => anyhow!("options are missing\n\n{error}"),
        (_, Some("--zookeeper" | "-z")) => anyhow!(
            "--zookeeper is not supported, as in Kafka 3.0 and later: use --bootstrap-server with the address \
             of a broker\n  {remedy}"
        ),
        (ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand, Some(word)) => {
            anyhow!("{word} is not supported; `{name} --help` lists what is\n  {remedy}")
        }
        _ => anyhow!("{}\n{remedy}", error.to_string().trim_start_matches("error: ")),
    })
}

async fn dispatch(tool: Tool) -> anyhow::Result<ExitCode> {
    match tool {
        Tool::KafkaAcls(options) => acls::run(options).await,
        Tool::KafkaBrokerApiVersions(options) => cluster::print_api_versions(options).await,
        Tool::KafkaCluster(options) => cluster::print_cluster_id(options).await,
        Tool::KafkaConfigs(options) => configs::run(options).await,
        Tool::KafkaConsoleConsumer(options) => consumer::run(options).await,
        Tool::KafkaConsoleProducer(options) => producer::run(options).await,
        Tool::KafkaConsumerGroups(options) => groups::run(options).await,
        Tool::KafkaGetOffsets(options) => offsets::run(options).await,
        Tool::KafkaMetadataQuorum(options) => cluster::print_quorum_status(options).await,
        Tool::KafkaTopics(options) => topics::run(options).await,
        Tool::Cub(options) => cluster::wait_for_brokers(options).await,
    }
}

/// Parses a pattern for whole topic names, in which a comma separates alternatives. Source: Kafka
/// `TopicFilter`.
fn topic_pattern(text: &str) -> anyhow::Result<Regex> {
    let pattern = text.replace(',', "|").replace(' ', "");
    Regex::new(&format!("^(?:{})$", pattern.trim_matches(['"', '\''])))
        .ok()
        .with_context(|| format!("{text} is an invalid regex."))
}

/// Returns the first error of `results`.
fn all_succeeded<K, V>(results: EachResult<K, V>) -> Result<(), ottla_client::Error> {
    results.into_iter().try_for_each(|(_, result)| result.map(drop))
}

/// Returns the texts of `items` with `separator` between them.
fn join(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_is_well_formed_and_has_an_equivalent() {
        Tool::command().debug_assert();
        let names: Vec<_> =
            Tool::command().get_subcommands().map(|tool| tool.get_name().to_owned()).collect();
        assert_eq!(names, EQUIVALENTS.map(|(name, _)| name));
    }
}
