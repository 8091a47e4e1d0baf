//! The reset of a group's offsets, in two steps: a preview computes the offsets, and a second request commits
//! exactly those.

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use ottla_client::{Offset, ResetError, ResetTo, Timestamp, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_reports::Cluster;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{COORDINATOR_TIMEOUT, GroupId, check_exists, check_id};
use crate::error::within;
use crate::view::Confirmation;
use crate::view::format::plural;
use crate::{HttpError, Session};

/// Maximum number of partitions in one reset, which keeps its page and its request small.
const PARTITION_COUNT_MAX: usize = 5000;
/// Maximum length of a topic's name.
const TOPIC_LENGTH_MAX: usize = 249;

/// The query parameters of a preview. They are text, because a form sends its empty fields too.
#[derive(Deserialize)]
pub(super) struct Options {
    pub id: String,
    #[serde(default)]
    pub to: String,
    #[serde(default)]
    pub topic: String,
    #[serde(default)]
    pub partition: String,
    #[serde(default)]
    pub time: String,
    #[serde(default)]
    pub offset: String,
    #[serde(default)]
    pub shift: String,
}

/// The result of a preview, and the body of the request that applies it.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub offsets: Vec<Change>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Change {
    pub topic: String,
    pub partition: i32,
    pub old_offset: Option<i64>,
    pub new_offset: i64,
    pub end_offset: Option<i64>,
    /// `true` if the requested offset lies outside of the log, so that `new_offset` is its start or end.
    #[serde(default)]
    pub is_clamped: bool,
}

impl Options {
    /// Parses `time`, which is RFC 3339 or Unix milliseconds.
    pub fn instant(&self) -> Option<jiff::Timestamp> {
        let from_millis = || jiff::Timestamp::from_millisecond(self.time.parse().ok()?).ok();
        self.time.parse().ok().or_else(from_millis).filter(|time| time.as_millisecond() >= 0)
    }

    fn target(&self) -> Result<ResetTo, HttpError> {
        match self.to.as_str() {
            "earliest" => Ok(ResetTo::Earliest),
            "latest" => Ok(ResetTo::Latest),
            "offset" => Ok(ResetTo::Offset(Offset(integer("offset", &self.offset)?))),
            "shift" => Ok(ResetTo::Shift(integer("shift", &self.shift)?)),
            "time" => {
                self.instant().map(|time| ResetTo::Time(Timestamp(time.as_millisecond()))).ok_or_else(|| {
                    HttpError::bad_request("`time` must be like 2026-11-24T08:00:00Z, or Unix milliseconds")
                })
            }
            _ => Err(HttpError::bad_request("`to` must be earliest, latest, time, offset or shift")),
        }
    }
}

fn integer<T: std::str::FromStr>(name: &str, text: &str) -> Result<T, HttpError> {
    text.trim().parse().map_err(|_| HttpError::bad_request(format!("`{name}` must be an integer")))
}

impl From<ResetError> for HttpError {
    fn from(error: ResetError) -> Self {
        match error {
            ResetError::Client(error) => error.into(),
            ResetError::HasMembers { .. } => Self::new(StatusCode::CONFLICT, error.to_string()),
            _ => Self::bad_request(error.to_string()),
        }
    }
}

/// Checks the size of a reset. `topics` has the topic's name once for each partition.
fn check_size<'a>(mut topics: impl ExactSizeIterator<Item = &'a str>) -> Result<(), HttpError> {
    match topics.len() {
        0 => Err(HttpError::bad_request("there are no offsets to reset: select a topic")),
        1..=PARTITION_COUNT_MAX if topics.all(|topic| topic.len() <= TOPIC_LENGTH_MAX) => Ok(()),
        1..=PARTITION_COUNT_MAX => Err(HttpError::bad_request("a topic's name has at most 249 characters")),
        _ => Err(HttpError::bad_request(format!(
            "a reset covers at most {}: select a topic, or use `ottla group reset`",
            plural(PARTITION_COUNT_MAX, "partition")
        ))),
    }
}

/// Computes the new offsets, and changes nothing.
pub(super) async fn preview(cluster: &Cluster, options: &Options) -> Result<Plan, HttpError> {
    let target = options.target()?;
    let indexes: Vec<i32> = match options.partition.as_str() {
        "" => Vec::new(),
        _ if options.topic.is_empty() => return Err(HttpError::bad_request("a partition needs a topic")),
        text => vec![integer("partition", text)?],
    };

    check_exists(cluster, &options.id).await?;
    let plan = async {
        let reset = cluster.admin().begin_reset(&options.id).await?;
        let partitions = if options.topic.is_empty() {
            reset.committed_partitions()
        } else {
            // The partitions are not known yet, so this checks only the length of the name before it is sent.
            check_size([options.topic.as_str()].into_iter())?;
            reset.partitions_of(&options.topic, &indexes).await?
        };
        check_size(partitions.iter().map(|partition| &*partition.topic))?;
        let targets = partitions.into_iter().map(|partition| (partition, target)).collect_map();
        Ok::<_, HttpError>(reset.plan(&targets).await?)
    };

    let offsets = within(COORDINATOR_TIMEOUT, plan).await?.into_iter().map(|planned| Change {
        topic: planned.partition.topic.to_string(),
        partition: planned.partition.partition,
        old_offset: planned.old.map(|offset| offset.0),
        new_offset: planned.new.0,
        end_offset: Some(planned.end.0),
        is_clamped: planned.new != planned.requested,
    });
    Ok(Plan { offsets: offsets.collect() })
}

pub(super) async fn json(session: Session, Query(options): Query<Options>) -> Result<Json<Plan>, HttpError> {
    preview(&session.cluster, &options).await.map(Json)
}

pub(super) async fn apply(
    session: Session,
    Query(GroupId { id }): Query<GroupId>,
    confirmation: Confirmation,
    Json(plan): Json<Plan>,
) -> Result<Json<Value>, HttpError> {
    check_id(&id)?;
    confirmation.require(&id)?;
    check_size(plan.offsets.iter().map(|change| change.topic.as_str()))?;
    if plan.offsets.iter().any(|change| change.new_offset < 0) {
        return Err(HttpError::bad_request("`new_offset` must not be negative"));
    }

    let offset =
        |change: Change| (TopicPartition::new(change.topic, change.partition), Offset(change.new_offset));
    let offsets: Vec<_> = plan.offsets.into_iter().map(offset).collect();

    let commit = async { session.cluster.admin().begin_reset(&id).await?.commit(&offsets).await };
    let results = within(COORDINATOR_TIMEOUT, commit).await?;

    // The coordinator can accept some offsets and reject others, so an error says how many were reset.
    let reset_count = results.iter().filter(|(_, result)| result.is_ok()).count();
    match results.into_iter().find_map(|(_, result)| result.err()).map(HttpError::from) {
        None => Ok(Json(json!({ "reset_count": reset_count }))),
        Some(HttpError { status, message }) => Err(HttpError::new(
            status,
            format!("{reset_count} of {} were reset; failed to {message}", plural(offsets.len(), "offset")),
        )),
    }
}
