//! The protection of topics against deletion, as the console and the command line show it.

use ottla_client::{Admin, Error};
pub use ottla_metadata::config::protection::{DELETE_PROTECTION, rejection};
use ottla_metadata::config::validate::is_true;

/// Returns those of the topics `names` that are protected, sorted. Omits a topic whose configs the user may
/// not describe; the cluster still enforces its protection.
///
/// Errors: no broker responds.
pub async fn protected_topics(admin: &Admin, names: &[&str]) -> Result<Vec<String>, Error> {
    let values = admin.describe_topic_config(names, DELETE_PROTECTION).await?;
    Ok(values.into_iter().filter(|(_, value)| is_true(value)).map(|(name, _)| name).collect())
}

/// Returns `true` if the topic `name` is one of the [`protected_topics`].
pub async fn is_protected(admin: &Admin, name: &str) -> Result<bool, Error> {
    Ok(!protected_topics(admin, &[name]).await?.is_empty())
}
