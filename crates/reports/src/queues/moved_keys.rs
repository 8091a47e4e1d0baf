//! The growth of a topic whose queue features rely on the partition of a key
//! (docs/design/groups.md#added-partitions).

use std::time::Duration;

use ottla_client::{Admin, ConfigChange, ConfigResource, Error};
use ottla_metadata::config::queues::MOVE_KEYS_UP_TO;
use ottla_protocol::error::ErrorCode;
use tokio::time::{Instant, sleep};

/// Maximum time until the broker that gets the request knows the permission, and the time between attempts.
const PERMISSION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The growth of a topic.
#[derive(Clone, Copy, Debug)]
pub struct Growth<'a> {
    /// The name of the topic.
    pub topic: &'a str,
    /// Its new number of partitions.
    pub total: i32,
    /// `true` to grow it even if it has conditions, delays or per-key order.
    pub may_move_keys: bool,
}

impl Growth<'_> {
    /// Returns the error that [`Self::apply`] would return, without changing anything.
    pub async fn validate(self, admin: &Admin) -> Result<(), Error> {
        match admin.validate_partitions(self.topic, self.total).await {
            Err(error) if self.may_move_keys && is_refusal(&error) => {
                admin.validate_configs(&self.resource(), &[self.permission()]).await
            }
            result => result,
        }
    }

    /// Adds the partitions.
    ///
    /// Errors: the cluster refuses. The permission to move keys needs `ALTER_CONFIGS` on the topic.
    pub async fn apply(self, admin: &Admin) -> Result<(), Error> {
        match admin.create_partitions(self.topic, self.total).await {
            Err(error) if self.may_move_keys && is_refusal(&error) => {}
            result => return result,
        }

        admin.alter_configs(&self.resource(), &[self.permission()]).await?;
        let deadline = Instant::now() + PERMISSION_TIMEOUT;
        let result = loop {
            match admin.create_partitions(self.topic, self.total).await {
                Err(error) if is_refusal(&error) && Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                result => break result,
            }
        };

        // The controller deletes a permission that is used up. An unused one must not serve a later request.
        if result.is_err() {
            admin.alter_configs(&self.resource(), &[ConfigChange::delete(MOVE_KEYS_UP_TO)]).await?;
        }
        result
    }

    fn resource(self) -> ConfigResource {
        ConfigResource::Topic(self.topic.to_owned())
    }

    fn permission(self) -> ConfigChange {
        ConfigChange::set(MOVE_KEYS_UP_TO, self.total.to_string())
    }
}

/// Returns `true` for the error of [`ottla_metadata::config::queues::moved_keys_refusal`].
fn is_refusal(error: &Error) -> bool {
    error.code() == Some(ErrorCode::INVALID_CONFIG)
}
