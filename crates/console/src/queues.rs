//! Queues: share groups with their records by state, their dead letters, and delay topics.

mod page;

use std::time::Duration;

use axum::extract::Query;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use ottla_client::{Client, ConfigChange, ConfigResource};
use ottla_reports::queues::{
    self, DeadLetter, DeadLetterError, DeadLetters, Queue, Queues, RedriveOptions, Redriven,
};
use ottla_reports::{Cluster, Unavailable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::error::within;
use crate::groups::{COORDINATOR_TIMEOUT, check_exists};
use crate::memory::record_reader;
use crate::view::{Confirmation, ListParams};
use crate::{HttpError, Session};

/// Number of dead letters that a page shows, and of the bytes that it shows of a key or value.
const DEAD_LETTERS_SHOWN: usize = 20;
const PREVIEW_SIZE: usize = 200;
/// Maximum number of dead letters that one request sends back, and its timeout.
const REDRIVE_COUNT_MAX: u64 = 5_000;
const REDRIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of queues that are sorted by anything but their id. Each takes several requests.
const SORTED_COUNT_MAX: usize = 1_000;
/// Maximum size in bytes of a decompressed batch with dead letters or their records, and of a page of them.
const DEAD_LETTERS_SIZE_MAX: usize = 8 << 20;

/// Permits to hold a page of dead letters in memory. Redrives take long, so they have their own permits.
static VIEWS: Semaphore = Semaphore::const_new(2);
static REDRIVES: Semaphore = Semaphore::const_new(2);

/// The query parameter that names a share group.
#[derive(Deserialize)]
struct GroupId {
    id: String,
}

/// A page of the queues.
#[derive(Serialize)]
struct Listing {
    #[serde(flatten)]
    page: Queues,
    /// Number of queues that match the filter.
    total: usize,
}

/// One queue, with its first dead letters.
#[derive(Serialize)]
struct Detail {
    #[serde(flatten)]
    queue: Queue,
    dead_letters: Vec<Letter>,
    unavailable: Vec<Unavailable>,
}

#[derive(Serialize)]
struct Letter {
    topic: String,
    partition: i32,
    offset: i64,
    delivery_count: i64,
    reason: String,
    died_at: i64,
    /// `true` if the record is deleted, and the dead letter has no copy.
    is_deleted: bool,
    /// `true` if it is unknown whether the record at that offset is the original.
    is_unverified: bool,
    /// `true` if the record or the dead letter is too large for the console.
    is_too_large: bool,
    /// The start of the key and of the value, as text.
    key: Option<String>,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeadLetterTopic {
    topic: String,
}

pub(crate) fn routes() -> Router {
    let list_json =
        async |session: Session, params: ListParams| list(&session.cluster, &params).await.map(Json);
    let view = async |session: Session, Query(GroupId { id })| load(&session.cluster, id).await.map(Json);
    Router::new()
        .route("/queues", get(page::list))
        .route("/queues/view", get(page::detail))
        .route("/api/v1/queues", get(list_json))
        .route("/api/v1/queues/view", get(view))
        .route("/api/v1/queues/dead-letter-topic", put(set_dead_letter_topic))
        .route("/api/v1/queues/redrive", post(redrive))
}

impl From<DeadLetterError> for HttpError {
    fn from(error: DeadLetterError) -> Self {
        match error {
            DeadLetterError::Invalid(message) => Self::bad_request(message),
            DeadLetterError::Transfer(message) => {
                Self::new(axum::http::StatusCode::SERVICE_UNAVAILABLE, message)
            }
            DeadLetterError::Client(error) => error.into(),
        }
    }
}

async fn list(cluster: &Cluster, params: &ListParams) -> Result<Listing, HttpError> {
    let mut ids = within(COORDINATOR_TIMEOUT, queues::ids(cluster)).await?;
    ids.retain(|id| params.matches(id));
    let total = ids.len();

    // In the order of the ids, the page is known already, and only its queues are loaded. Any other order
    // needs the figures of all queues.
    let is_by_id = matches!(params.sort_column(), "" | "group");
    if is_by_id {
        if params.get("sort") == "-group" {
            ids.reverse();
        }
        ids = params.select(ids, total).items;
    } else if total > SORTED_COUNT_MAX {
        let message = format!("at most {SORTED_COUNT_MAX} queues can be sorted by this column; use a filter");
        return Err(HttpError::bad_request(message));
    }

    let reader = record_reader(DEAD_LETTERS_SIZE_MAX);
    let mut page = within(COORDINATOR_TIMEOUT, queues::load(cluster, &ids, reader)).await?;
    if !is_by_id {
        page.queues = page::queue_columns().select(params, page.queues)?.items;
    }

    page.delay_topics.retain(|delay| params.matches(&delay.topic));
    page.delay_topics = page::delay_columns().sort(params, page.delay_topics)?;
    page.delay_topics.truncate(params.limit);
    Ok(Listing { page, total })
}

async fn check_share_group(cluster: &Cluster, id: &str) -> Result<(), HttpError> {
    check_exists(cluster, id).await?;
    match within(COORDINATOR_TIMEOUT, cluster.admin().describe_group(id)).await?.group_type == "share" {
        true => Ok(()),
        false => Err(HttpError::not_found("this group is not a share group")),
    }
}

async fn load(cluster: &Cluster, id: String) -> Result<Detail, HttpError> {
    check_share_group(cluster, &id).await?;

    let reader = record_reader(DEAD_LETTERS_SIZE_MAX);
    let mut loaded =
        within(COORDINATOR_TIMEOUT, queues::load(cluster, std::slice::from_ref(&id), reader)).await?;
    let mut queue = loaded.queues.pop().unwrap_or_default();

    // If the dead letters cannot be read, the page shows the reason, and still shows the queue.
    let mut dead_letters = Vec::new();
    if queue.dead_letter_topic.is_some() && queue.dead != Some(0) {
        let read = async {
            let mut letters = open_dead_letters(cluster.client(), &id).await?;
            let _turn = VIEWS.acquire().await;
            letters.read(DEAD_LETTERS_SHOWN).await
        };
        match within(COORDINATOR_TIMEOUT, read).await {
            Ok(letters) => dead_letters = letters.iter().map(letter).collect(),
            Err(error) => queue.problems.push(format!("cannot read the dead letters: {error}")),
        }
    }

    Ok(Detail { queue, dead_letters, unavailable: loaded.unavailable })
}

async fn open_dead_letters(client: &Client, group: &str) -> Result<DeadLetters, DeadLetterError> {
    Ok(DeadLetters::open(client, group).await?.with_reader(record_reader(DEAD_LETTERS_SIZE_MAX)))
}

fn letter(dead: &DeadLetter) -> Letter {
    let preview =
        |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(PREVIEW_SIZE)]).into_owned();
    Letter {
        topic: preview(dead.source.topic.as_bytes()),
        partition: dead.source.partition,
        offset: dead.offset.0,
        delivery_count: dead.delivery_count,
        reason: preview(dead.short_reason().as_bytes()),
        died_at: dead.letter.timestamp.0,
        is_deleted: dead.contents().is_none() && !dead.is_too_large && !dead.is_unverified,
        is_unverified: dead.is_unverified,
        is_too_large: dead.is_too_large,
        key: dead.contents().and_then(|record| record.key.as_deref()).map(preview),
        value: dead.contents().and_then(|record| record.value.as_deref()).map(preview),
    }
}

async fn set_dead_letter_topic(
    session: Session,
    Query(GroupId { id }): Query<GroupId>,
    Json(DeadLetterTopic { topic }): Json<DeadLetterTopic>,
) -> Result<Json<Value>, HttpError> {
    let cluster = &session.cluster;
    let topic = topic.trim();
    if !(1..=249).contains(&topic.len()) {
        return Err(HttpError::bad_request("the name of a topic has 1 to 249 characters"));
    }

    check_share_group(cluster, &id).await?;
    within(COORDINATOR_TIMEOUT, queues::check_dead_letter_topic(cluster.client(), topic)).await?;

    let change = ConfigChange::set("errors.deadletterqueue.topic.name", topic);
    cluster.admin().alter_configs(&ConfigResource::Group(id.clone()), &[change]).await?;
    Ok(Json(json!({ "group": id, "dead_letter_topic": topic })))
}

async fn redrive(
    session: Session,
    Query(GroupId { id }): Query<GroupId>,
    confirmation: Confirmation,
) -> Result<Json<Redriven>, HttpError> {
    confirmation.require(&id)?;
    check_share_group(&session.cluster, &id).await?;

    // The long reads and writes of a redrive must not delay the other pages of this user.
    let client = session.cluster.client().with_own_connections();

    // The redrive stops well before the timeout, which would cancel it without a commit of its progress.
    let deadline = Some(Instant::now() + REDRIVE_TIMEOUT / 2);
    let options =
        RedriveOptions { count_max: REDRIVE_COUNT_MAX, may_skip: false, is_by_key: false, deadline };

    let redrive = async {
        let _turn = REDRIVES.acquire().await;
        open_dead_letters(&client, &id).await?.redrive(options, &mut |_| {}).await
    };
    within(REDRIVE_TIMEOUT, redrive).await.map(Json)
}
