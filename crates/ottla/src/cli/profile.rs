//! The command-line definition of `ottla profile`.

use clap::{Args, Subcommand};

use super::{ConnectionSettings, Mode, OutputOptions};

/// Arguments of `ottla profile`.
#[derive(Debug, Args)]
#[command(after_help = "\
A profile stores connection options in ~/.config/ottla/profiles.toml (or under XDG_CONFIG_HOME). Commands use
the profile that --profile or OTTLA_PROFILE names, and otherwise the current one, unless --bootstrap-server
selects another cluster. Options and environment variables override the profile.

Examples:
  ottla profile create prod -b kafka-1:9093 --tls-ca ca.pem --sasl-user alice --save-password
  ottla --profile prod topic list
  ottla profile use prod
  ottla profile set prod --client-id alice-laptop --unset tls-ca
  ottla profile use none")]
pub struct ProfileArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ProfileCommand,
    /// Output options.
    #[command(flatten)]
    pub output: OutputOptions,
}

/// Subcommands of `ottla profile`.
#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Save connection options under a name.
    #[command(after_help = "\
Examples:
  ottla profile create dev -b localhost:9092 --use
  ottla profile create prod -b kafka-1:9093 --tls-ca ca.pem --sasl-user alice --save-password")]
    Create {
        /// The name and the settings.
        #[command(flatten)]
        options: ProfileOptions,
        /// Also make it the current profile
        #[arg(long = "use")]
        is_current: bool,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// List the profiles.
    #[command(after_help = "\
Examples:
  ottla profile list")]
    List,
    /// Select the current profile.
    #[command(after_help = "\
Examples:
  ottla profile use prod
  ottla profile use none")]
    Use {
        /// Name of the profile, or `none`
        #[arg(value_name = "PROFILE")]
        name: String,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Show the settings of a profile, without its secrets.
    #[command(after_help = "\
Examples:
  ottla profile show prod")]
    Show {
        /// Name of the profile [default: the current one]
        #[arg(value_name = "PROFILE", env = "OTTLA_PROFILE")]
        name: Option<String>,
    },
    /// Change settings of a profile.
    #[command(after_help = "\
Examples:
  ottla profile set prod --client-id alice-laptop --unset tls-ca")]
    Set {
        /// The name and the settings to change.
        #[command(flatten)]
        options: ProfileOptions,
        /// Remove a setting, named as by `ottla profile show`; repeatable
        #[arg(long, value_name = "SETTING")]
        unset: Vec<String>,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
    /// Delete a profile.
    #[command(after_help = "\
Examples:
  ottla profile delete dev")]
    Delete {
        /// Name of the profile
        #[arg(value_name = "PROFILE")]
        name: String,
        /// The mode.
        #[command(flatten)]
        mode: Mode,
    },
}

/// The name and the settings of a profile. Environment variables do not apply, so that only the options on
/// the command line are saved.
#[derive(Debug, Args)]
#[command(mut_args(|option| option.env(None)))]
pub struct ProfileOptions {
    /// Name of the profile
    #[arg(value_name = "PROFILE")]
    pub name: String,
    /// Save the password of --sasl-user, unencrypted, from OTTLA_SASL_PASSWORD, a prompt or standard input
    #[arg(long, conflicts_with_all = ["sasl_password_file", "sasl_token_file"])]
    pub save_password: bool,
    /// The settings.
    #[command(flatten)]
    pub settings: ConnectionSettings,
}
