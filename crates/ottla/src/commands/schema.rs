//! `ottla schema`: lists, shows, registers, checks and deletes the schemas of a registry.

use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use ottla_client::Client;
use ottla_protocol::budget::Tenant;
use ottla_registry::api::Code;
use ottla_registry::framing::{Part, SchemaId};
use ottla_registry::schema::SchemaType;
use ottla_registry::workers::{HashedSource, Isolation, PoolSize, WorkerPool, Workers};
use ottla_registry::{Entry, Registry, RegistryError, RequestPath, config_path};
use ottla_reports::Cluster;
use ottla_reports::format::counted;
use ottla_security::json;
use ottla_security::text_file;
use serde_json::{Value, json};

use super::lookup;
use super::output::{align_right, print, print_json, print_table, table};
use crate::cli::{
    Confirmation, KeyValue, RegistryOptions, SchemaArgs, SchemaCommand, SchemaFile, SchemaFormat,
};

/// Runs `ottla schema`.
pub async fn run(args: SchemaArgs) -> anyhow::Result<ExitCode> {
    // With `--registry`, the command needs no connection to a cluster.
    let (registry, client) = match external(&args.registry)? {
        Some(registry) => (registry, None),
        None => {
            let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
            (open(&args.registry, &client)?, Some(client))
        }
    };

    let command = Command { registry, is_json: args.output.json };
    let success = |()| ExitCode::SUCCESS;
    let result = match &args.command {
        SchemaCommand::List { subject } => command.list(subject.as_deref()).await.map(success),
        SchemaCommand::Show { subject, version, id } => {
            command.show(subject.as_deref().unwrap_or_default(), version, *id).await.map(success)
        }
        SchemaCommand::Register(file) => command.register(file).await,
        SchemaCommand::Check { file, new } => command.check(file, NewSubject::from_flag(*new)).await,
        SchemaCommand::Compatibility { subject, set, new } => {
            let subject = subject.as_deref().unwrap_or_default();
            command.compatibility(subject, set.as_deref(), NewSubject::from_flag(*new)).await.map(success)
        }
        SchemaCommand::Delete { subject, version, permanent, confirmation } => {
            command.delete(subject, *version, *permanent, *confirmation).await.map(success)
        }
    };

    if let Some(client) = &client {
        super::close(client).await;
    }
    result
}

/// Returns the registry that `options` name, or else that of the cluster.
pub(super) fn open(options: &RegistryOptions, client: &Client) -> anyhow::Result<Registry> {
    // A lookup must not wait behind a consumer's long poll.
    Ok(external(options)?
        .unwrap_or_else(|| Registry::of_cluster(&Cluster::new(client.with_own_connections()))))
}

/// Returns schema workers for this command. They are child processes with limits, because schemas and records
/// come from other users, and the command may run in a broker's container.
pub(super) fn workers() -> Workers {
    Workers::new(&WorkerPool::new(Isolation::Processes, PoolSize::SMALL), Tenant::Unknown)
}

/// Errors: `configs` turn on the validation of payloads, and the topic's latest schema has an invalid
/// pattern.
pub(super) async fn check_enforceable(
    client: &Client,
    topic: &str,
    configs: &[KeyValue],
) -> anyhow::Result<()> {
    for part in [Part::Key, Part::Value] {
        let key = format!("ottla.{}.schema.validation", part.name());
        if !configs.iter().any(|config| config.key == key && config.value.trim() == "payload") {
            continue;
        }

        // The schema may be unreadable for this user, or not registered yet. The broker rejects the records
        // that it cannot check in any case.
        let registry = Registry::of_cluster(&Cluster::new(client.clone()));
        let subject = part.subject(topic);
        let Ok(entry) = registry.version(&subject, "latest").await else { continue };
        if entry.schema_type == SchemaType::Json {
            let source = HashedSource::new(registry.source(&entry).await?)?;
            let checked = workers().check_patterns(&source).map_err(RegistryError::from);
            checked.with_context(|| format!("cannot validate payloads with {subject}"))?;
        }
    }
    Ok(())
}

/// Returns a version of a subject. Errors: it does not exist; the message suggests a similar subject.
pub(super) async fn find(registry: &Registry, subject: &str, version: &str) -> anyhow::Result<Entry> {
    match registry.version(subject, version).await {
        Err(error) if has_code(&error, Code::SubjectNotFound) => {
            let hint = suggestion(registry, subject).await;
            let hint = hint.unwrap_or_else(|| format!("`ottla schema register {subject} FILE` creates it."));
            bail!("subject `{subject}` does not exist\n  {hint}")
        }
        Err(error) if has_code(&error, Code::VersionNotFound) => {
            bail!("`{subject}` has no version {version}\n  `ottla schema list {subject}` shows its versions.")
        }
        result => Ok(result?),
    }
}

/// Returns a sentence that suggests an existing subject instead of `subject`, if one is similar.
async fn suggestion(registry: &Registry, subject: &str) -> Option<String> {
    let known: Vec<String> = registry.get(&RequestPath::new(&["subjects"])).await.unwrap_or_default();

    // The user may have named the topic instead of its subject.
    let of_topic = format!("{subject}-value");
    if known.contains(&of_topic) {
        return Some(format!("Did you mean `{of_topic}`?"));
    }
    lookup::suggestion(subject, known)
}

fn external(options: &RegistryOptions) -> anyhow::Result<Option<Registry>> {
    let url = options.url.as_deref().filter(|url| !url.is_empty());
    anyhow::ensure!(url.is_some() || options.ca_file.is_none(), "--registry-ca needs --registry");
    url.map(|url| Registry::at_url(url, options.ca_file.as_deref()))
        .transpose()
        .map_err(|error| anyhow!(error))
}

fn has_code(error: &RegistryError, code: Code) -> bool {
    error.code == code as u32
}

/// The treatment of a subject without versions (`--new`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewSubject {
    Accept,
    Refuse,
}

impl NewSubject {
    const fn from_flag(is_given: bool) -> Self {
        if is_given { Self::Accept } else { Self::Refuse }
    }
}

struct Command {
    registry: Registry,
    is_json: bool,
}

impl Command {
    async fn list(&self, subject: Option<&str>) -> anyhow::Result<()> {
        let mut entries = Vec::new();
        if let Some(subject) = subject {
            // This lookup is only made for its error, which suggests a similar subject.
            find(&self.registry, subject, "latest").await?;
            for number in
                self.registry.get::<Vec<i32>>(&RequestPath::new(&["subjects", subject, "versions"])).await?
            {
                entries.push(self.registry.version(subject, &number.to_string()).await?);
            }
        } else {
            entries = self.registry.subjects("").await?;
        }

        if self.is_json {
            return Ok(print_json(&entries.iter().map(summary).collect())?);
        }
        if entries.is_empty() {
            eprintln!("note: there is no schema yet; `ottla schema register TOPIC-value FILE` adds one");
            return Ok(());
        }

        let mut table = table(&["SUBJECT", "FORMAT", "VERSION", "ID"]);
        for entry in &entries {
            table.add_row([
                &entry.subject,
                entry.schema_type.name(),
                &entry.version.to_string(),
                &entry.id.to_string(),
            ]);
        }
        align_right(&mut table, &[2, 3]);
        Ok(print_table(&table)?)
    }

    async fn show(&self, subject: &str, version: &str, id: Option<i32>) -> anyhow::Result<()> {
        let entry = match id {
            Some(id) => self.registry.schema(SchemaId::Number(id), subject).await?,
            None => find(&self.registry, subject, version).await?,
        };

        if self.is_json {
            let mut json = summary(&entry);
            json["schema"] = json!(entry.schema);
            json["references"] = json!(entry.references);
            json["metadata"] = entry.metadata;
            json["rule_set"] = entry.rule_set;
            return Ok(print_json(&json)?);
        }

        for reference in &entry.references {
            eprintln!(
                "note: it needs --reference {}={}:{}",
                reference.name, reference.subject, reference.version
            );
        }
        for (name, attribute) in [("metadata", &entry.metadata), ("rules", &entry.rule_set)] {
            if attribute.as_object().is_some_and(|members| !members.is_empty()) {
                eprintln!("note: it has {name}, which --json shows");
            }
        }
        Ok(print(&entry.indented())?)
    }

    /// Registers the schema in `file`, and prints whether its version is new. If it is incompatible, prints
    /// the reasons and returns the exit code 1.
    async fn register(&self, file: &SchemaFile) -> anyhow::Result<ExitCode> {
        let body = self.body(file).await?;
        let subject = file.subject.as_str();

        // The lookup before the registration shows later whether the version is new.
        let look_up = RequestPath::new(&["subjects", subject]).with("normalize", file.normalize);
        let known = self.registry.call::<Entry>("POST", &look_up, &body).await.ok();
        let is_stored = known.as_ref().is_some_and(|entry| entry.subject == subject);

        // The schema is registered even if the lookup has found it, because that may be a version of another
        // context, or one that lacks the default rules.
        let path = RequestPath::new(&["subjects", subject, "versions"]).with("normalize", file.normalize);
        match self.registry.call::<Value>("POST", &path, &body).await {
            // The status 409 means that the schema is incompatible.
            Err(error) if error.status() == 409 => {
                return self.report(file, &body).await.map(|_| ExitCode::FAILURE);
            }
            // A known schema needs neither the right to write nor a registry that accepts changes.
            Err(error) if is_stored && (error.status() == 403 || error.code == Code::NotPermitted as u32) => {
            }
            Err(error) => return Err(error.into()),
            Ok(_) => {}
        }

        // The response to a registration may have only the id.
        let entry: Entry = self.registry.call("POST", &look_up, &body).await?;
        let is_new =
            known.is_none_or(|known| known.subject != entry.subject || known.version != entry.version);

        if self.is_json {
            let mut json = summary(&entry);
            json["is_new"] = is_new.into();
            print_json(&json)?;
        } else {
            let verb = if is_new { "registered" } else { "already registered:" };
            print(&format!(
                "{verb} version {} of {}, with the id {}\n",
                entry.version, entry.subject, entry.id
            ))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn check(&self, file: &SchemaFile, new_subject: NewSubject) -> anyhow::Result<ExitCode> {
        let body = self.body(file).await?;
        self.check_exists(&file.subject, new_subject).await?;
        self.report(file, &body).await
    }

    /// Errors: `subject` has no version, and `new_subject` refuses that. The registry accepts any schema and
    /// any level for a misspelled name.
    async fn check_exists(&self, subject: &str, new_subject: NewSubject) -> anyhow::Result<()> {
        if new_subject == NewSubject::Accept {
            return Ok(());
        }

        match self.registry.get::<Vec<i32>>(&RequestPath::new(&["subjects", subject, "versions"])).await {
            Err(error) if has_code(&error, Code::SubjectNotFound) => {
                let similar = suggestion(&self.registry, subject).await.map(|hint| hint + " ");
                let similar = similar.unwrap_or_default();
                bail!("subject `{subject}` does not exist\n  {similar}If it is a new subject, add --new.")
            }
            result => Ok(result.map(drop)?),
        }
    }

    /// Prints whether `body` is compatible, and returns the exit code for that.
    async fn report(&self, file: &SchemaFile, body: &Value) -> anyhow::Result<ExitCode> {
        let subject = &file.subject;
        let level = self.registry.level(&file.subject).await?;
        let path = RequestPath::new(&["compatibility", "subjects", subject, "versions"])
            .with("verbose", true)
            .with("normalize", file.normalize);
        let result: Value = self.registry.call("POST", &path, body).await?;
        let is_compatible = result["is_compatible"] == true;
        let messages = result["messages"].as_array();
        let messages: Vec<_> = messages.into_iter().flatten().filter_map(Value::as_str).collect();

        if self.is_json {
            print_json(
                &json!({ "subject": subject, "level": level, "is_compatible": is_compatible, "messages": messages }),
            )?;
        } else if !is_compatible {
            eprintln!("error: {} is not compatible with {subject} ({level})", file.file.display());
            messages.iter().for_each(|message| eprintln!("  {message}"));
        } else if self.registry.version(subject, "latest").await.is_ok() {
            print(&format!("{} is compatible with {subject} ({level})\n", file.file.display()))?;
        } else {
            print(&format!(
                "{} is valid, and {subject} has no version to compare it with\n",
                file.file.display()
            ))?;
        }

        Ok(if is_compatible { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    async fn compatibility(
        &self,
        subject: &str,
        new_level: Option<&str>,
        new_subject: NewSubject,
    ) -> anyhow::Result<()> {
        if let Some(level) = new_level {
            // The default of a context has no versions of its own.
            if !ottla_registry::subject::split(subject).1.is_empty() {
                self.check_exists(subject, new_subject).await?;
            }

            let body = json!({ "compatibility": level.to_uppercase().replace('-', "_") });
            self.registry.call::<Value>("PUT", &config_path(subject), &body).await?;
        }

        let level = self.registry.level(subject).await?;
        let subject = Some(subject).filter(|name| !name.is_empty());
        if let Some(subject) = subject
            && self
                .registry
                .version(subject, "latest")
                .await
                .is_err_and(|error| has_code(&error, Code::SubjectNotFound))
        {
            eprintln!("note: `{subject}` has no versions yet");
        }

        Ok(if self.is_json {
            print_json(&json!({ "subject": subject, "level": level }))
        } else {
            print(&format!("{level}\n"))
        }?)
    }

    /// Deletes `version` of `subject`, or all its versions, after a confirmation.
    async fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        is_permanent: bool,
        confirmation: Confirmation,
    ) -> anyhow::Result<()> {
        let path = match version {
            Some(number) => RequestPath::new(&["subjects", subject, "versions", &number.to_string()]),
            None => RequestPath::new(&["subjects", subject]),
        };

        // The versions are read first, for the prompt and the output. A permanent deletion also covers those
        // that are already hidden.
        let numbers = match version {
            Some(_) => {
                vec![self.registry.get::<Entry>(&path.clone().with("deleted", is_permanent)).await?.version]
            }
            None => {
                self.registry
                    .get(&RequestPath::new(&["subjects", subject, "versions"]).with("deleted", is_permanent))
                    .await?
            }
        };

        let what = version
            .map_or_else(|| counted(numbers.len() as u64, "version"), |number| format!("version {number}"));
        let what = format!("{what} of {subject}{}", if is_permanent { " permanently" } else { "" });
        let consequence = if is_permanent {
            "Their records can no longer be decoded."
        } else {
            "Producers can no longer use them."
        };
        confirmation.confirm(&format!("Delete {what}? {consequence}"))?;

        // The registry deletes permanently only what has been hidden by an ordinary deletion. The status 404
        // of that first step can mean that this has happened before.
        if !confirmation.mode.is_dry_run {
            if let Err(error) = self.registry.call::<Value>("DELETE", &path, &Value::Null).await
                && !(is_permanent && error.status() == 404)
            {
                return Err(error.into());
            }

            if is_permanent {
                let permanent_path = path.clone().with("permanent", true);
                self.registry.call::<Value>("DELETE", &permanent_path, &Value::Null).await?;
            }
        }

        if self.is_json {
            print_json(&json!({ "subject": subject, "versions": numbers, "is_permanent": is_permanent }))?;
        } else {
            print(&format!("{} {what}\n", confirmation.mode.select("deleted", "would delete")))?;
        }
        confirmation.mode.finish();
        Ok(())
    }

    /// Returns the body of a request with the schema in `file`.
    async fn body(&self, SchemaFile { file, format, reference, .. }: &SchemaFile) -> anyhow::Result<Value> {
        let text =
            if file.as_os_str() == "-" { super::stdin::lines().collect() } else { text_file::read(file) };
        let text = text.with_context(|| format!("cannot read {}", file.display()))?;

        // An Avro schema is JSON too, so without `--type` the contents of a `.json` file decide.
        let is_avro =
            || json::parse_unbounded(text.as_bytes()).is_ok_and(|schema| schema["type"] == "record");
        let schema_type = match (format, file.extension().and_then(|extension| extension.to_str())) {
            (Some(SchemaFormat::Avro), _) | (None, Some("avsc" | "avro")) => SchemaType::Avro,
            (Some(SchemaFormat::Protobuf), _) | (None, Some("proto")) => SchemaType::Protobuf,
            (None, _) if is_avro() => SchemaType::Avro,
            (Some(SchemaFormat::Json), _) | (None, Some("json")) => SchemaType::Json,
            (None, _) => {
                bail!("cannot tell the format of {}: add --type avro, protobuf or json", file.display())
            }
        };

        let mut references = Vec::new();
        for KeyValue { key, value } in reference {
            // A subject may contain a colon, so only a number counts as a version.
            let numbered = value.rsplit_once(':').filter(|(_, version)| version.parse::<i32>().is_ok());
            let (subject, version) = numbered.unwrap_or((value, "latest"));
            let entry = find(&self.registry, subject, version).await?;
            references.push(json!({ "name": key, "subject": subject, "version": entry.version }));
        }

        Ok(json!({ "schemaType": schema_type, "schema": text, "references": references }))
    }
}

fn summary(entry: &Entry) -> Value {
    json!({ "subject": entry.subject, "version": entry.version, "id": entry.id, "type": entry.schema_type })
}
