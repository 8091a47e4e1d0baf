//! The subjects whose schemas may decode a topic's records (docs/design/schemas.md#subjects-of-a-topic).
//!
//! A schema id proves nothing. Any binary value can start like one, and a record from another cluster has the
//! id of another registry. So a schema counts only if it is a version of one of these subjects.

use ottla_client::{Client, ConfigResource};
use ottla_metadata::config::queues::DELAY_TARGET;
use ottla_metadata::config::schemas::SubjectStrategy;
use ottla_security::http::RequestPath;

use crate::client::{Entry, Registry, RegistryError};
use crate::framing::{Guid, Part, SchemaId};
use crate::subject;

/// The subjects of the keys or of the values of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicSubjects {
    pub topic: String,
    pub part: Part,
    /// The subjects that count besides `TOPIC-key` or `TOPIC-value`.
    pub strategy: SubjectStrategy,
}

impl TopicSubjects {
    /// Returns `TOPIC-key` or `TOPIC-value`.
    pub fn main(&self) -> String {
        self.part.subject(&self.topic)
    }

    /// Returns the subjects that the topic's configs declare, or `None` if `client` cannot describe those. A
    /// delay topic has the subjects of its target.
    pub async fn configured(&self, client: &Client) -> Option<Self> {
        // The request runs as a task of its own, for the same reason as that of `Registry::call`.
        let admin = client.admin();
        let resource = ConfigResource::Topic(self.topic.clone());
        let configs =
            tokio::spawn(async move { admin.describe_configs(&resource).await }).await.ok()?.ok()?;

        let value = |key: &str| {
            let config = configs.iter().find(|config| config.name == key)?;
            config.value.as_deref().filter(|value| !value.is_empty())
        };
        let topic = value(DELAY_TARGET).unwrap_or(&self.topic).to_owned();
        let strategy = value(&self.strategy_key()).and_then(SubjectStrategy::from_name);
        Some(Self { topic, part: self.part, strategy: strategy.unwrap_or(self.strategy) })
    }

    /// Returns `true` if one of these subjects has the schema `id`, even as a soft-deleted version.
    ///
    /// Errors: the registry neither confirms nor denies that.
    pub async fn have_schema(&self, id: SchemaId, registry: &Registry) -> Result<bool, RegistryError> {
        let registry = registry.with_own_reservation();
        let main = self.main();
        let prefix = match self.strategy {
            SubjectStrategy::Topic => main.clone(),
            SubjectStrategy::TopicRecord => format!("{}-", self.topic),
            SubjectStrategy::Record => String::new(),
        };

        // Any state of the registry can confirm a version, also while `_schemas` is unavailable. Only the
        // current state can deny one.
        let path = versions_path(id, &main, &prefix);
        for path in [path.clone().with("cached", true), path] {
            if subjects_with(id, &path, &registry).await?.iter().any(|subject| self.includes(subject)) {
                return Ok(true);
            }
        }

        // The topic's subject may be an alias, whose versions have the name of another subject.
        let Some(aliased) = registry.resolve_subject(&main).await? else { return Ok(false) };
        if aliased == main {
            return Ok(false);
        }
        let path = versions_path(id, &aliased, subject::split(&aliased).1);
        Ok(subjects_with(id, &path, &registry).await?.contains(&aliased))
    }

    /// Returns the reason why a field with the schema `id` is not decoded, with the remedy.
    pub fn refusal(&self, id: SchemaId) -> String {
        format!(
            "the schema {id} is no version of {}: register it there, or, if the serializers name their subjects \
             after records, set the topic's {}",
            self.main(),
            self.strategy_key()
        )
    }

    fn strategy_key(&self) -> String {
        format!("confluent.{}.subject.name.strategy", self.part.name())
    }

    /// Returns `true` if `subject`, in any context, is one of these.
    fn includes(&self, subject: &str) -> bool {
        let name = subject::split(subject).1;
        let is_subject_of = |part: &Part| {
            let own = part.subject(&self.topic);
            name == own || name == subject::retired(&own)
        };
        if let Some(part) = [Part::Key, Part::Value].into_iter().find(is_subject_of) {
            return part == self.part;
        }

        match self.strategy {
            SubjectStrategy::Topic => false,
            SubjectStrategy::TopicRecord => subject::topic_of(subject) == Some(self.topic.as_str()),
            SubjectStrategy::Record => subject::topic_of(subject).is_none(),
        }
    }
}

/// Returns the request for the versions that may have the schema `id`. `subject` selects the context of a
/// number. No request returns the versions of a GUID, so those of all subjects with `prefix` are listed.
fn versions_path(id: SchemaId, subject: &str, prefix: &str) -> RequestPath {
    let path = match id {
        SchemaId::Number(number) => {
            RequestPath::new(&["schemas", "ids", &number.to_string(), "versions"]).with("subject", subject)
        }
        SchemaId::Guid(_) => RequestPath::new(&["schemas"]).with("subjectPrefix", format!(":*:{prefix}")),
    };
    path.with("deleted", true)
}

/// Sends a request of [`versions_path`], and returns the subjects of the versions that have the schema `id`.
async fn subjects_with(
    id: SchemaId,
    path: &RequestPath,
    registry: &Registry,
) -> Result<Vec<String>, RegistryError> {
    let mut versions: Vec<Entry> = registry.get(path).await?;
    if let SchemaId::Guid(guid) = id {
        versions
            .retain(|version| version.guid.as_deref().is_some_and(|text| text.parse::<Guid>() == Ok(guid)));
    }
    Ok(versions.into_iter().map(|version| version.subject).collect())
}
