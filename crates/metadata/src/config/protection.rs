//! The topic config that protects a topic's records against deletion
//! (docs/design/security.md#protected-topics).

use super::validate::is_true;
use crate::image::ConfigMap;

/// The topic config with which a topic rejects every request that would delete its records.
pub const DELETE_PROTECTION: &str = "ottla.delete.protection";

/// Returns `true` if the topic with these `overrides` is protected.
#[must_use]
pub fn is_protected(overrides: &ConfigMap) -> bool {
    overrides.get(DELETE_PROTECTION).is_some_and(|value| is_true(value))
}

/// Returns the message for a rejected `action` on the protected topic `name`, such as "delete it". The
/// message names the command that lifts the protection.
#[must_use]
pub fn rejection(name: &str, action: &str) -> String {
    format!(
        "The topic {name} is protected. To {action}, first run `ottla topic alter {name} --set \
         {DELETE_PROTECTION}=false`."
    )
}
