//! The one way in which a start and every command load the configuration of a node.

use ottla_config::{Configuration, Options};

use crate::remote_storage::check_url;

/// Parses a node's configuration, adds the settings from its takeover, and checks the URL of its object
/// store. Nothing is written or logged.
///
/// Errors: a file is unreadable, a value is invalid or unsupported, or the options contradict each other.
pub fn load_configuration(options: &Options) -> anyhow::Result<Configuration> {
    let configuration = ottla_migration::configuration::load(options)?;

    // An invalid URL may contain a secret, so no caller may go on to print it.
    check_url(&configuration)?;
    Ok(configuration)
}
