//! The checks of `ottla config check`: those of a start, as far as they change nothing.

use anyhow::{anyhow, ensure};
use ottla_config::{Configuration, check_addresses, is_writable};
use ottla_metadata::config::{BrokerConfig, check_startup};
use ottla_migration::configuration::{check_first_start, ensemble_of, import_listener_configs};
use ottla_migration::ensemble::{EnsembleConfig, EnsembleError};
use ottla_security::kerberos::EnvironmentError;

use super::obstacles::check_next_start;
use crate::remote_storage;
use crate::security::{NodeSecurity, NodeTls};

/// Runs the checks of a start, without listening, locking or writing, so a node may be running. With
/// GSSAPI, the process may execute itself again, as in [`run`](crate::run). Before a takeover, it reads
/// ZooKeeper if the listeners cannot be loaded without their dynamic configs.
///
/// Errors: the first reason for which `ottla serve` would not start.
pub fn check_configuration(configuration: &Configuration) -> anyhow::Result<()> {
    check_startup(&configuration.layers())?;
    let config = configuration.resolve()?;

    // Before a takeover, the credentials of a listener may be only in its dynamic configs in ZooKeeper. A
    // start imports those, so the check is repeated with them.
    if let Err(error) = check_security(configuration) {
        let Some(ensemble) = ensemble_of(configuration)? else { return Err(error) };
        if !check_first_start(configuration, &config)? {
            return Err(error);
        }

        check_credentials(&ensemble)?;
        let mut imported = configuration.clone();
        import_listener_configs(&mut imported, config.node.id, NodeTls::is_loadable).map_err(|cause| {
            anyhow!("{error:#}. The dynamic configs in ZooKeeper cannot be used instead: {cause:#}")
        })?;
        check_security(&imported)?;
    }

    check_addresses(&config)?;
    remote_storage::check_config(configuration)?;
    check_storage(configuration, &config)?;

    match ensemble_of(configuration)? {
        Some(ensemble) if check_first_start(configuration, &config)? => check_credentials(&ensemble),
        _ => Ok(()),
    }
}

/// Runs the checks of a start that depend on the directories.
pub(crate) fn check_storage(configuration: &Configuration, config: &BrokerConfig) -> anyhow::Result<()> {
    if check_first_start(configuration, config)? {
        let metadata_dir = &config.node.metadata_log_dir;
        ensure!(is_writable(metadata_dir.as_ref()), "{metadata_dir} is not a writable directory");
        return configuration.check_directories(config);
    }
    configuration.check_identities(config)?;
    configuration.check_directories(config)?;
    check_next_start(configuration, config)
}

/// Loads the listeners' credentials. If Kerberos lacks environment variables, the process executes itself
/// again with them, and this function returns only if that fails.
fn check_security(configuration: &Configuration) -> anyhow::Result<()> {
    let config = configuration.resolve()?;
    let layers = configuration.layers_at_start()?;
    let Err(error) = NodeSecurity::new(&config, &layers, &configuration.jvm_properties) else {
        return Ok(());
    };

    Err(match error.downcast_ref() {
        Some(EnvironmentError::Missing(missing)) => missing.restart_process().into(),
        _ => configuration.explain_security_error(error),
    })
}

/// Checks the login to ZooKeeper, without connecting to the ensemble.
fn check_credentials(ensemble: &EnsembleConfig) -> anyhow::Result<()> {
    match ensemble.check_credentials() {
        Err(EnsembleError::KerberosEnvironment(EnvironmentError::Missing(missing))) => {
            Err(missing.restart_process().into())
        }
        result => Ok(result?),
    }
}
