//! The Iceberg tables of the topics that `ottla topic describe` shows.

use ottla_client::{Client, ConfigEntry, Topic};
use ottla_metadata::config::tables::{MODE, TableMode};
use ottla_reports::Cluster;
use ottla_reports::tables::{self, State, Table, Tables};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::commands::table::summary;

/// A reader that queries the brokers at most once, and only if a topic has a table.
pub(super) struct TableReader {
    cluster: Cluster,
    /// Has `None` if no broker has responded.
    tables: OnceCell<Option<Tables>>,
}

/// The report of a topic's table, or `None` if the topic has a table but no broker has reported it.
pub(super) struct TableOfTopic(Option<Table>);

impl TableReader {
    pub fn new(client: &Client) -> Self {
        Self { cluster: Cluster::new(client.clone()), tables: OnceCell::new() }
    }

    /// Returns `None` if `configs` start no table.
    pub async fn read(&self, topic: &Topic, configs: &[ConfigEntry]) -> Option<TableOfTopic> {
        let mode = configs.iter().find(|config| config.name == MODE)?.value.as_deref()?;
        if TableMode::from_name(mode) == TableMode::Off {
            return None;
        }

        let all = self.tables.get_or_init(async || tables::load(&self.cluster, None).await.ok()).await;
        Some(TableOfTopic(all.as_ref().and_then(|all| all.get(&topic.name)).cloned()))
    }
}

impl TableOfTopic {
    pub fn summary(&self) -> String {
        self.0.as_ref().map_or_else(|| State::Unknown.name().to_owned(), summary)
    }

    pub fn to_json(&self) -> Value {
        self.0.as_ref().map_or_else(|| json!({ "state": State::Unknown }), |table| json!(table))
    }
}
