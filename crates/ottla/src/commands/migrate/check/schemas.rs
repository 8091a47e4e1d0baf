//! The schemas that Ottla's registry would adopt. None is a blocker, because the other registry can stay.

use anyhow::{Context, anyhow};
use ottla_client::{Client, ConsumerOptions};
use ottla_config::problem::Problem;
use ottla_operations::migrate::survey::Survey;
use ottla_registry::SCHEMAS;
use ottla_registry::review::Review;
use tokio::time::timeout;

use crate::commands::schema::workers;

/// Returns the warnings about the topic `_schemas`, if the cluster has it.
pub async fn warnings(client: &Client, survey: &Survey) -> Vec<Problem> {
    if !survey.partitions.keys().any(|partition| *partition.topic == *SCHEMAS) {
        return Vec::new();
    }

    let remarks = review(client).await.unwrap_or_else(|error| vec![format!("cannot be checked: {error:#}")]);
    remarks.into_iter().map(|remark| Problem::warning(SCHEMAS, remark)).collect()
}

async fn review(client: &Client) -> anyhow::Result<Vec<String>> {
    let reading = Review::of_topic(client, ConsumerOptions::default().reader);
    let result =
        timeout(client.options().api_timeout, reading).await.context("it was not read within --timeout")?;
    let review = result.map_err(|error| anyhow!(error))?;

    Ok(tokio::task::spawn_blocking(move || review.remarks(&workers())).await?)
}
