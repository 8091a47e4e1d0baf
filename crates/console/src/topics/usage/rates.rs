//! The recent traffic of a topic, added up over the brokers.

use axum::Json;
use axum::extract::Path;
use maud::{Markup, html};
use ottla_reports::report::{Sample, TopicHistoryQuery, TopicSample};
use ottla_reports::{Cluster, Unavailable};
use serde::Serialize;

use crate::overview::traffic;
use crate::topics::metadata;
use crate::view::{Chart, Unit};
use crate::{HttpError, Session};

#[derive(Serialize)]
pub(crate) struct Rates {
    /// The samples, oldest first.
    items: Vec<TopicSample>,
    unavailable: Vec<Unavailable>,
}

pub(crate) async fn api(session: Session, Path(name): Path<String>) -> Result<Json<Rates>, HttpError> {
    metadata::describe(session.cluster.client(), &name).await?;
    load(&session.cluster, &name).await.map(Json)
}

pub(super) async fn load(cluster: &Cluster, topic: &str) -> Result<Rates, HttpError> {
    let nodes = cluster.query_all(&TopicHistoryQuery { topic: topic.to_owned() }).await?;

    let histories = nodes.results.iter().map(|(_, samples)| samples.iter().map(to_sample).collect());
    let items = traffic::merge(histories.collect()).iter().map(from_sample).collect();
    Ok(Rates { items, unavailable: nodes.unavailable })
}

pub(super) fn charts(rates: &Rates) -> Markup {
    let line =
        |value: fn(&TopicSample) -> f64| rates.items.iter().map(move |sample| (sample.at, value(sample)));
    html! {
        div.columns {
            (Chart::new("Throughput", Unit::ByteRate)
                .series("In", line(|sample| sample.bytes_in_rate))
                .series("Out", line(|sample| sample.bytes_out_rate)))
            (Chart::new("Records", Unit::Rate).series("In", line(|sample| sample.records_in_rate)))
        }
    }
}

fn to_sample(sample: &TopicSample) -> Sample {
    let TopicSample { at, bytes_in_rate, bytes_out_rate, records_in_rate } = *sample;
    Sample { at, bytes_in_rate, bytes_out_rate, records_in_rate, ..Sample::default() }
}

fn from_sample(sample: &Sample) -> TopicSample {
    let Sample { at, bytes_in_rate, bytes_out_rate, records_in_rate, .. } = *sample;
    TopicSample { at, bytes_in_rate, bytes_out_rate, records_in_rate }
}
