//! The effect of `ottla topic delete`, for its prompt and its dry run: the sizes and the recent users.

use std::io::{self, Write};
use std::sync::Arc;

use ottla_client::{ConfigResource, Topic};
use ottla_reports::format::counted;
use ottla_reports::report::UsageQuery;
use ottla_reports::topic_users::recent_users;
use ottla_reports::{Cluster, usage};

use super::Topics;
use super::list::Row;
use crate::commands::output::bytes;
use crate::commands::terminal;
use crate::commands::tiering::{self, TieringReader};

impl Topics {
    /// Writes the effect of deleting `topics`. A fact that cannot be read is shown as unknown, because the
    /// right to delete a topic does not include the right to describe the cluster.
    pub(super) async fn write_deletion_effect(
        &self,
        topics: &[Arc<Topic>],
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let query = match topics {
            [] => return Ok(()),
            [topic] => UsageQuery::Topic(topic.name.to_string()),
            _ => UsageQuery::Topics,
        };
        let cluster = Cluster::new(self.admin.client().clone());
        let mut rows: Vec<_> =
            topics.iter().map(|topic| Row { topic: Arc::clone(topic), size: None }).collect();
        self.read_sizes(&mut rows).await;
        let usage = usage::collect(&cluster, query).await;

        let mut tiering_reader = TieringReader::new(self.admin.client());
        for Row { topic, size } in rows {
            let local_size =
                size.map_or_else(|| "an unknown size".to_owned(), |size| bytes(size.unsigned_abs()));
            writeln!(
                out,
                "{} has {local_size} in {}",
                topic.name,
                counted(topic.partition_count(), "partition")
            )?;

            let resource = ConfigResource::Topic(topic.name.to_string());
            let configs = self.admin.describe_configs(&resource).await.unwrap_or_default();
            if let Some(tiers) = tiering_reader.read(&topic, &configs).await {
                let [_, remote_size, _] = tiering::cells(tiers.total.as_ref());
                writeln!(out, "  and {remote_size} in remote storage")?;
            }

            let lines = match &usage {
                Ok(usage) => recent_users(usage, &topic.name),
                Err(error) => vec![format!("its users are unknown: {error}")],
            };
            for line in lines {
                writeln!(out, "  {}", terminal::printable(&line))?;
            }
        }
        Ok(())
    }
}
