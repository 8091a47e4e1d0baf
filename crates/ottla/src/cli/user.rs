//! The command-line definition of `ottla user`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum, ValueHint};
use ottla_client::ScramMechanism;

use super::{ClusterOptions, Confirmation, Mode, OutputOptions};

/// Arguments of `ottla user`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla user create alice
  ottla user config alice --for librdkafka
  ottla user list")]
pub struct UserArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: UserCommand,
    /// Connection options.
    #[command(flatten)]
    pub cluster: ClusterOptions,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user that logs in with SCRAM.
    #[command(after_help = "\
The password is prompted for on a terminal, and otherwise read from standard input.

Examples:
  ottla user create alice
  ottla user create billing --generate-password
  ottla user create legacy --mechanism SCRAM-SHA-256 --password-file password.txt")]
    Create(PasswordOptions),
    /// Change the password of a user for all its mechanisms, and close its connections.
    #[command(after_help = "\
Examples:
  ottla user alter alice
  ottla user alter billing --generate-password --json")]
    Alter {
        /// The user and the password.
        #[command(flatten)]
        options: PasswordOptions,
        /// Create the user if it does not exist
        #[arg(long)]
        create: bool,
    },
    /// Print the configuration with which a Java or librdkafka client logs in as a user.
    #[command(after_help = "\
The addresses and the trust store are those of this command's own connection.

Examples:
  ottla user config alice
  ottla user config alice --for librdkafka --password-file password.txt
  ottla user config alice --client-bootstrap kafka.example.com:9094 --client-protocol SASL_SSL")]
    Config(ClientConfigOptions),
    /// List the users and their mechanisms.
    #[command(after_help = "\
Examples:
  ottla user list")]
    List,
    /// Delete the credentials and delegation tokens of users, and close their connections. Their ACLs and
    /// quotas are kept.
    #[command(after_help = "\
Examples:
  ottla user delete alice")]
    Delete {
        /// Names of the users
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
        /// Also delete the user that this command is logged in as
        #[arg(long)]
        allow_self: bool,
        /// The mode and the confirmation.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Options of `ottla user create` and `ottla user alter`.
#[derive(Debug, Args)]
pub struct PasswordOptions {
    /// Name of the user, without `User:`
    #[arg(value_name = "USER")]
    pub user: String,
    /// File whose first line is the new password
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// Generate a random password, and print it
    #[arg(long, conflicts_with = "password_file")]
    pub generate_password: bool,
    /// SCRAM-SHA-256 or SCRAM-SHA-512; repeatable; an existing user also keeps its own [default for a new
    /// user: both]
    #[arg(long, short, value_name = "NAME", value_parser = mechanism)]
    pub mechanism: Vec<ScramMechanism>,
    /// Number of iterations of the password's hash
    #[arg(long, default_value_t = 8192, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(4096..=16384))]
    pub iterations: u32,
    /// The mode.
    #[command(flatten)]
    pub mode: Mode,
}

/// Options of `ottla user config`.
#[derive(Debug, Args)]
pub struct ClientConfigOptions {
    /// Name of the user, without `User:`
    #[arg(value_name = "USER")]
    pub user: String,
    /// The client's library
    #[arg(long = "for", value_enum, default_value = "java", value_name = "LIBRARY")]
    pub library: ClientLibrary,
    /// File whose first line is the user's password [default: print a placeholder]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub password_file: Option<PathBuf>,
    /// SCRAM-SHA-256 or SCRAM-SHA-512 [default: one that the user has]
    #[arg(long, short, value_name = "NAME", value_parser = mechanism)]
    pub mechanism: Option<ScramMechanism>,
    /// Addresses of the client's listener [default: the listener of this command]
    #[arg(long, value_name = "HOST:PORT,..")]
    pub client_bootstrap: Option<String>,
    /// Security protocol of the client's listener [default: SASL_SSL if this command uses TLS]
    #[arg(long, value_name = "NAME", value_parser = ["SASL_SSL", "SASL_PLAINTEXT"])]
    pub client_protocol: Option<String>,
}

/// A client library with its own config keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClientLibrary {
    /// Apache Kafka's clients and tools, and the --command-config of ottla
    Java,
    /// kcat, and Confluent's clients for Python, Go, .NET and JavaScript
    Librdkafka,
}

fn mechanism(text: &str) -> Result<ScramMechanism, &'static str> {
    ScramMechanism::from_name(&text.to_uppercase()).ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}
