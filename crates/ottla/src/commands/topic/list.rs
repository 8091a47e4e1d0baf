//! `ottla topic list`: the topics, with the sizes that their leaders report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::Topic;
use ottla_metadata::topic_name::REMOTE_LOG_METADATA;
use ottla_reports::format::counted;
use serde_json::json;
use tokio::time::timeout;

use super::{Topics, replication_factor};
use crate::cli::{ListOptions, Span, TopicOrder};
use crate::commands::broker::optional_bytes;
use crate::commands::listing::detail_timeout;
use crate::commands::output::{align_right, print_json, print_names, print_table, table};

/// A listed topic.
pub(super) struct Row {
    pub topic: Arc<Topic>,
    /// Sum of the sizes of the leaders' logs in bytes, or `None` if one of them is unknown.
    pub size: Option<i64>,
}

impl Topics {
    /// Runs `ottla topic list`. The sizes are read only if they are printed or determine the order.
    pub(super) async fn list(
        &self,
        options: &ListOptions,
        order: TopicOrder,
        with_internal: bool,
        idle: Option<Span>,
    ) -> anyhow::Result<ExitCode> {
        let is_internal = |topic: &Topic| topic.is_internal || &*topic.name == REMOTE_LOG_METADATA;
        let mut topics = self.admin.list_topics().await?;
        topics.retain(|topic| (with_internal || !is_internal(topic)) && options.is_selected(&topic.name));
        if let Some(period) = idle {
            self.retain_idle(&mut topics, period.duration()).await?;
        }

        let mut rows: Vec<_> = topics.into_iter().map(|topic| Row { topic, size: None }).collect();
        let needs_sizes = !rows.is_empty() && (!options.names_only || order == TopicOrder::Size);
        let sizes = async { if needs_sizes { self.read_sizes(&mut rows).await } else { None } };
        let (failure, is_stale) = tokio::join!(sizes, self.warn_if_stale());

        match order {
            TopicOrder::Name => {}
            TopicOrder::Size => rows.sort_by_key(|row| Reverse(row.size)),
            TopicOrder::Partitions => rows.sort_by_key(|row| Reverse(row.topic.partition_count())),
            TopicOrder::Replicas => rows.sort_by_cached_key(|row| replication_factor(&row.topic)),
        }

        if self.is_json {
            print_json(&rows.iter().map(|row| row.to_json(is_stale)).collect())?;
            return Ok(ExitCode::SUCCESS);
        }
        if options.names_only {
            print_names(rows.iter().map(|row| &*row.topic.name))?;
        } else {
            print_rows(&rows)?;
        }

        let unknown = rows.iter().filter(|row| needs_sizes && row.size.is_none()).count();
        if unknown > 0 {
            let cause = failure.as_deref().unwrap_or("a partition has no leader, or its log is not open");
            eprintln!("note: the size of {} is unknown: {cause}", counted(unknown, "topic"));
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Sets the sizes with one request to each broker. Returns the failure of a request, if any.
    pub(super) async fn read_sizes(&self, rows: &mut [Row]) -> Option<String> {
        let cluster = self.admin.client().cluster();
        let wait = detail_timeout(self.admin.client());
        let requests = cluster.brokers.keys().map(|&broker| async move {
            (broker, timeout(wait, self.admin.describe_log_dirs(broker)).await)
        });
        let responses = join_all(requests).await;

        let mut sizes = BTreeMap::new();
        let mut failure = None;
        for (broker, response) in &responses {
            match response {
                Ok(Ok(dirs)) => {
                    let replicas =
                        dirs.iter().flat_map(|dir| &dir.replicas).filter(|replica| !replica.is_future);
                    sizes.extend(replicas.map(|replica| {
                        (
                            (*broker, &*replica.partition.topic, replica.partition.partition),
                            replica.size_bytes.max(0),
                        )
                    }));
                }
                Ok(Err(error)) => failure = Some(error.to_string()),
                Err(_) => failure = Some(format!("broker {broker} does not respond")),
            }
        }

        // A topic's size counts only the leader's replica of each partition, and is unknown if one is
        // missing.
        for Row { topic, size } in rows {
            *size = topic.partitions.iter().try_fold(0_i64, |sum, partition| {
                Some(sum.saturating_add(*sizes.get(&(partition.leader?, &*topic.name, partition.index))?))
            });
        }
        failure
    }
}

impl Row {
    fn to_json(&self, is_stale: bool) -> serde_json::Value {
        json!({
            "topic": &*self.topic.name,
            "topic_id": self.topic.id.to_string(),
            "is_internal": self.topic.is_internal,
            "partitions": self.topic.partition_count(),
            "replication_factor": replication_factor(&self.topic),
            "size_bytes": self.size,
            "is_stale": is_stale,
        })
    }
}

fn print_rows(rows: &[Row]) -> std::io::Result<()> {
    let mut table = table(&["TOPIC", "PARTITIONS", "REPLICAS", "SIZE"]);
    for Row { topic, size } in rows {
        table.add_row([
            topic.name.to_string(),
            topic.partition_count().to_string(),
            replication_factor(topic).to_string(),
            optional_bytes(*size),
        ]);
    }
    align_right(&mut table, &[1, 2, 3]);
    print_table(&table)
}
