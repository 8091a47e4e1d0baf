//! The log directories that `cordoned.log.dirs` names.
//!
//! Paths are compared in their absolute form, because `log.dirs` may have relative ones, while
//! DescribeLogDirs reports absolute ones.
//!
//! Source: KIP-1066; KAFKA-20901.

use std::path::Path;

use super::{ConfigLayers, ConfigValue, NodeConfig, broker_def};
use crate::api_error::ApiError;

/// The broker config that lists the log directories that get no new replicas.
pub(crate) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// The entry that matches every directory.
const ALL: &str = "*";

impl ConfigLayers {
    /// Returns `true` if the log directory `dir` gets no new replicas.
    #[must_use]
    pub fn is_cordoned(&self, dir: &Path) -> bool {
        let value = broker_def(CORDONED_LOG_DIRS).and_then(|def| self.value(def));
        let Some(ConfigValue::List(entries)) = value else { return false };
        entries.iter().any(|entry| entry == ALL || self.static_config().is_same_path(entry, dir))
    }
}

/// Checks that the cordons of `node`, which is resolved from `layers`, name its log directories.
///
/// Errors: `INVALID_REQUEST`.
pub(super) fn check(layers: &ConfigLayers, node: &NodeConfig) -> Result<(), ApiError> {
    let reject = |reason: String| Err(ApiError::invalid_request(reason));
    let entries = &node.cordoned_log_dirs;
    if entries.iter().any(|entry| entry == ALL) {
        if entries.len() > 1 {
            return reject("When cordoned.log.dirs is set to *, it must not contain other values".into());
        }
        return Ok(());
    }

    let is_log_dir =
        |entry: &str| node.log_dirs.iter().any(|dir| layers.static_config().is_same_path(entry, dir));
    let missing: Vec<&str> = entries.iter().map(String::as_str).filter(|entry| !is_log_dir(entry)).collect();
    if !missing.is_empty() {
        return reject(format!(
            "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : {}",
            missing.join(", ")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerConfig, StaticConfig};

    #[test]
    fn entry_names_the_directory_with_the_same_absolute_path() {
        for (entry, expected) in [
            ("data", Some([true, false])),
            ("./data/", Some([true, false])),
            ("/srv/data", Some([true, false])),
            ("/mnt/data", Some([false, true])),
            ("*", Some([true, true])),
            ("/data", None),
        ] {
            let text = format!(
                "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
                 listeners=PLAINTEXT://:1,C://:2\nlog.dirs=./data,/mnt/data\ncordoned.log.dirs={entry}"
            );
            let mut config = StaticConfig::from_properties(&text).unwrap();
            config.set_working_dir("/srv".into());
            let layers = ConfigLayers::of_static(config.into());
            let node = BrokerConfig::resolve(&layers).unwrap().node;

            let cordoned = ["./data", "/mnt/data"].map(|dir| layers.is_cordoned(Path::new(dir)));
            assert_eq!(check(&layers, &node).ok().map(|()| cordoned), expected, "{entry}");
            assert_eq!(layers.is_cordoned(Path::new("/srv/data")), cordoned[0], "{entry}");
        }
    }
}
