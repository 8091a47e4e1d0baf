//! The reads that a node passes to an external registry with its own credentials.
//!
//! That registry knows nothing of the user, and may interpret a request differently from this one. So the
//! user's text is never sent: a request is rebuilt from the parts that were authorized, and only for the
//! routes and parameters listed here. The subjects that a response names are authorized too.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::collect::CollectTree;
use ottla_security::http::RequestPath;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::OnceCell;

use super::access::is_readable;
use super::read::HIDDEN_SCHEMA_RESOURCE;
use super::{ApiError, Code, Request, Response, Target};
use crate::record::Reference;
use crate::subject::{self, DEFAULT_CONTEXT};
use crate::{Entry, Registry, ResponseBody};

/// The parameters that are passed on. None of them selects a subject, or adds one to a response.
const PASSED_PARAMETERS: [&str; 12] = [
    "brief",
    "defaultToGlobal",
    "deleted",
    "deletedAsNegative",
    "deletedOnly",
    "fetchMaxId",
    "format",
    "key",
    "latestOnly",
    "referenceFormat",
    "ruleType",
    "value",
];

/// [`Caller::check_describe`](super::Caller::check_describe) for the sender of a request.
pub type CheckRead<'a> = dyn Fn(&str) -> Result<(), ApiError> + Sync + 'a;

/// Handles a request with the schemas of `registry`. Lists omit what the user may not see.
///
/// Errors: the request is no known read, the user may not see its subject, or the registry returns an error.
pub async fn read(
    registry: &Registry,
    request: &Request,
    check_read: &CheckRead<'_>,
) -> Result<Response, ApiError> {
    if request.method != "GET" {
        let message =
            "the cluster uses an external registry (ottla.registry.external.url): send changes to it";
        return Err(Code::NotPermitted.error(message));
    }

    let read = Read { registry, check_read, target: Target::parse(&request.path), referred: OnceCell::new() };
    read.target.check_parameters()?;

    // `resolved` would include the references, which the user may not be allowed to see.
    if read.target.parameters("format").any(|format| !matches!(format, "" | "default" | "serialized")) {
        let message = "only format=serialized is passed to the external registry: send this request to it";
        return Err(Code::Unprocessable.error(message));
    }

    Ok(Response { status: 200, body: read.route().await? })
}

/// A read in progress.
struct Read<'a> {
    registry: &'a Registry,
    check_read: &'a CheckRead<'a>,
    target: Target,
    /// The result of [`Self::referred_subjects`], once a shared subject has needed it.
    referred: OnceCell<BTreeSet<String>>,
}

/// The fields that identify a version in a response.
#[derive(Deserialize)]
struct VersionName {
    subject: String,
    id: Option<i32>,
    guid: Option<String>,
    references: Option<Vec<Reference>>,
}

impl Read<'_> {
    /// Returns the body of the response. A route with a subject authorizes it before anything is sent. For an
    /// id or a list, the subjects in the registry's response decide.
    async fn route(&self) -> Result<String, ApiError> {
        let segments = self.target.segments();
        match segments[..] {
            [] | ["schemas", "types"] | ["v1", "metadata", "id" | "version"] => self.get(&segments).await,
            ["subjects" | "schemas"] => self.list(&self.scoped_path(&segments, "subjectPrefix")).await,

            ["schemas", "guids", guid] => self.schema_by_guid(guid).await,
            ["schemas", "ids", id] => self.schema_by_id(number(id)?).await,
            ["schemas", "ids", id, "schema"] => only_text(&self.schema_by_id(number(id)?).await?),
            ["schemas", "ids", id, list @ ("subjects" | "versions")] => {
                self.list(&self.scoped_path(&["schemas", "ids", number(id)?, list], "subject")).await
            }

            ["subjects", name, "metadata"] => {
                self.version(&["subjects", &self.subject(name).await?, "metadata"]).await
            }
            ["subjects", name, "versions"] => {
                self.numbers(&["subjects", &self.subject(name).await?, "versions"]).await
            }
            ["subjects", name, "versions", version, ref rest @ ..] => {
                let subject = self.subject(name).await?;
                let version = if version == "latest" { version } else { number(version)? };
                match rest {
                    [] => self.version(&["subjects", &subject, "versions", version]).await,
                    ["schema"] => {
                        only_text(&self.version(&["subjects", &subject, "versions", version]).await?)
                    }
                    ["referencedby"] => {
                        self.numbers(&["subjects", &subject, "versions", version, "referencedby"]).await
                    }
                    _ => Err(unknown_route()),
                }
            }

            [kind @ ("config" | "mode")] if self.target.context == DEFAULT_CONTEXT => self.get(&[kind]).await,
            [kind @ ("config" | "mode")] => self.get(&[kind, &self.subject("").await?]).await,
            [kind @ ("config" | "mode"), name] => self.get(&[kind, &self.subject(name).await?]).await,
            _ => Err(unknown_route()),
        }
    }

    /// Returns the qualified form of a subject. Errors: the user may not see it.
    async fn subject(&self, name: &str) -> Result<String, ApiError> {
        let subject = subject::qualify(&self.target.context, name);
        if !self.sees(&subject).await? {
            (self.check_read)(&subject)?;
        }
        Ok(subject)
    }

    async fn sees(&self, subject: &str) -> Result<bool, ApiError> {
        if (self.check_read)(subject).is_ok() {
            return Ok(true);
        }
        if subject::topic_of(subject).is_some() {
            return Ok(false);
        }
        Ok(self.referred.get_or_try_init(|| self.referred_subjects()).await?.contains(subject))
    }

    /// Returns the subjects that have a referrer, and that the user may read. One list has all references,
    /// whereas `referencedby` would take two requests for each.
    async fn referred_subjects(&self) -> Result<BTreeSet<String>, ApiError> {
        let all = RequestPath::new(&["schemas"]).with("deleted", true);
        let versions: Vec<VersionName> = parse(&self.send(&all).await?)?;

        let mut referrers = BTreeMap::<String, Vec<&str>>::new();
        for version in &versions {
            for reference in version.references.iter().flatten() {
                let referred = subject::qualify(subject::split(&version.subject).0, &reference.subject);
                referrers.entry(referred).or_default().push(&version.subject);
            }
        }

        let has_right = |subject: &str| (self.check_read)(subject).is_ok();
        let referrers_of = |subject: &str| referrers.get(subject).cloned().unwrap_or_default();
        let mut hidden = BTreeSet::new();
        let readable =
            referrers.keys().filter(|subject| is_readable(subject, &has_right, &referrers_of, &mut hidden));
        Ok(readable.cloned().collect_set())
    }

    /// Returns one version. Its subject differs from the requested one if that is an alias.
    async fn version(&self, segments: &[&str]) -> Result<String, ApiError> {
        let body = self.get(segments).await?;
        let version: VersionName = parse(&body)?;
        if self.sees(&version.subject).await? { Ok(body) } else { Err(hidden_schema()) }
    }

    /// Returns a schema if a subject that the user may see has it. This asks the registry for the versions
    /// with the id. Checking the parameter `subject` would not be enough, because a registry uses it only to
    /// select the context.
    async fn schema_by_id(&self, id: &str) -> Result<String, ApiError> {
        let mut path = RequestPath::new(&["schemas", "ids", id, "versions"]).with("deleted", true);
        path.parameters.extend(self.scope("subject"));
        let versions: Vec<VersionName> = parse(&self.send(&path).await?)?;
        if versions.is_empty() {
            return Err(no_schema(id));
        }

        for version in &versions {
            if self.sees(&version.subject).await? {
                return self.schema_of(&version.subject, id).await;
            }
        }
        Err(hidden_schema())
    }

    /// Like [`Self::schema_by_id`]. No request returns the subjects of a GUID, so this searches the versions
    /// of the requested subject, and then all versions.
    async fn schema_by_guid(&self, guid: &str) -> Result<String, ApiError> {
        let all = RequestPath::new(&["schemas"]).with("deleted", true);
        let own = self.scope("subject").map(|(_, subject)| all.clone().with("subjectPrefix", subject));

        for path in own.into_iter().chain([all]) {
            let versions: Vec<VersionName> = parse(&self.send(&path).await?)?;
            for version in &versions {
                if let Some(id) = version.id
                    && version.guid.as_deref() == Some(guid)
                    && self.sees(&version.subject).await?
                {
                    return self.schema_of(&version.subject, &id.to_string()).await;
                }
            }
        }
        Err(no_schema(guid))
    }

    /// Returns the schema that has `id` in the context of `subject`.
    async fn schema_of(&self, subject: &str, id: &str) -> Result<String, ApiError> {
        self.send(&self.path(&["schemas", "ids", id]).with("subject", subject)).await
    }

    /// Returns a page of the visible items of a list of subjects or versions. The node selects the page
    /// itself, because a page of the registry would reveal the positions of the hidden items.
    async fn list(&self, path: &RequestPath) -> Result<String, ApiError> {
        let body = self.send(path).await?;

        let mut visible = Vec::new();
        for item in parse::<Vec<&RawValue>>(&body)? {
            // An item is the name of a subject, or an object with the field `subject`.
            let item = item.get();
            let subject: String =
                if item.starts_with('"') { parse(item)? } else { parse::<VersionName>(item)?.subject };
            if self.sees(&subject).await? {
                visible.push(item);
            }
        }

        let page: Vec<_> = self.target.page(visible.into_iter()).collect();
        Ok(format!("[{}]", page.join(",")))
    }

    /// Returns a page of a list of version numbers or ids.
    async fn numbers(&self, segments: &[&str]) -> Result<String, ApiError> {
        let numbers: Vec<i32> = parse(&self.get(segments).await?)?;
        Ok(self.target.page(numbers.into_iter()).collect::<serde_json::Value>().to_string())
    }

    async fn get(&self, segments: &[&str]) -> Result<String, ApiError> {
        self.send(&self.path(segments)).await
    }

    async fn send(&self, path: &RequestPath) -> Result<String, ApiError> {
        let body: Box<RawValue> = self.registry.get(path).await?;
        Ok(Box::<str>::from(body).into())
    }

    /// Returns a path with the request's parameters that are passed on.
    fn path(&self, segments: &[&str]) -> RequestPath {
        let mut path = RequestPath::new(segments);
        for (name, value) in &self.target.parameters {
            if PASSED_PARAMETERS.contains(&name.as_str()) {
                path = path.with(name, value);
            }
        }
        path
    }

    /// Like [`Self::path`], with the [scope](Self::scope) in the parameter `name`.
    fn scoped_path(&self, segments: &[&str], name: &str) -> RequestPath {
        let mut path = self.path(segments);
        path.parameters.extend(self.scope(name));
        path
    }

    /// Returns the parameter `name`, which is a subject or a prefix, qualified with the request's context.
    fn scope(&self, name: &str) -> Option<(String, String)> {
        let value = subject::qualify(&self.target.context, self.target.parameter(name).unwrap_or_default());
        if value.is_empty() { None } else { Some((name.to_owned(), value)) }
    }
}

/// Returns `text`. Errors: it is no number.
fn number(text: &str) -> Result<&str, ApiError> {
    match text.parse::<i32>() {
        Ok(_) => Ok(text),
        Err(_) => {
            Err(Code::Unprocessable.error("An id must be a number, and a version a number or `latest`"))
        }
    }
}

fn only_text(body: &str) -> Result<String, ApiError> {
    Ok(Entry::parse(body).map_err(|_| invalid_response())?.schema)
}

/// Errors: `body` has another shape.
fn parse<'a, T: Deserialize<'a>>(body: &'a str) -> Result<T, ApiError> {
    serde_json::from_str::<T>(body).map_err(|_| invalid_response())
}

/// Returns an error without the parser's message, which can quote a hidden name.
fn invalid_response() -> ApiError {
    Code::Forwarding.error("invalid response of the schema registry")
}

fn no_schema(id: &str) -> ApiError {
    Code::SchemaNotFound.error(format!("Schema {id} not found"))
}

fn hidden_schema() -> ApiError {
    Code::Forbidden.error(format!("The user needs the operation Describe on the {HIDDEN_SCHEMA_RESOURCE}"))
}

fn unknown_route() -> ApiError {
    Code::NotFound
        .error("the cluster uses an external registry (ottla.registry.external.url): send this request to it")
}
