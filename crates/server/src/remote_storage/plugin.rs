//! The translation of a configuration for Aiven's plug-in into a [`StoreConfig`].
//!
//! Source: `docs/configs.rst` of Aiven's `tiered-storage-for-apache-kafka` 1.1.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ottla_config::remote_storage::{BACKEND, BACKEND_PACKAGE, CLASS_KEY, Provider, URL_KEY};
use ottla_metadata::config::{RemoteStorageConfig, StaticConfig};
use ottla_protocol::collect::CollectTree;

use super::config::StoreConfig;
use super::credentials::CredentialsFile;

const CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const AWS_CREDENTIALS_PACKAGE: &str = "software.amazon.awssdk.auth.credentials.";
const KEEP_KAFKA: &str = "keep this node on Apache Kafka";

/// Rejects the keys that request a protection or a format that Ottla lacks. They count even beside a URL,
/// because the existing objects depend on them.
pub(super) fn check_supported(config: &RemoteStorageConfig, settings: &StaticConfig) -> anyhow::Result<()> {
    let values = Values { prefix: &config.plugin_prefix, settings };
    ensure!(
        values.boolean("encryption.enabled")? != Some(true),
        "{} is not supported: Ottla cannot read or write the plug-in's encrypted objects. Use the bucket's own \
         encryption with a new prefix, or {KEEP_KAFKA}",
        values.key("encryption.enabled")
    );
    ensure!(
        values.get("segment.format").is_none_or(|format| format.eq_ignore_ascii_case("kafka")),
        "{} is not supported: segments are stored only in Kafka's format. Remove the key, or {KEEP_KAFKA}",
        values.key("segment.format")
    );
    Ok(())
}

/// Errors: `class` is not Aiven's plug-in.
pub fn check_class(class: Option<&str>) -> anyhow::Result<()> {
    match class.map(str::trim) {
        Some(CLASS) => Ok(()),
        Some(class) => bail!(
            "{CLASS_KEY}={class} is not supported: Java classes cannot be loaded, and only {CLASS} is built \
             in. If the objects have its layout, set {URL_KEY}; otherwise {KEEP_KAFKA}"
        ),
        None => bail!("remote.log.storage.system.enable needs a store: set {URL_KEY}"),
    }
}

/// Returns the store that the plug-in would use. Errors: a key is missing, invalid or unsupported.
pub(super) fn translate(
    config: &RemoteStorageConfig,
    settings: &StaticConfig,
) -> anyhow::Result<StoreConfig> {
    check_class(config.plugin_class.as_deref())?;
    let values = Values { prefix: &config.plugin_prefix, settings };
    let provider = Provider::of_backend(values.required(BACKEND)?).with_context(|| {
        let known = Provider::ALL.map(Provider::backend).join(", ");
        format!("{} is not supported: the backends in {BACKEND_PACKAGE}* are {known}", values.key(BACKEND))
    })?;

    ensure!(
        values.get("storage.proxy.host").is_none(),
        "{} is not supported: Ottla cannot use a SOCKS proxy. Remove the key, and name an HTTP proxy in the \
         variable HTTPS_PROXY",
        values.key("storage.proxy.host")
    );

    let (bucket_key, timeout) = match provider {
        Provider::S3 => {
            ("storage.s3.bucket.name", values.number("storage.s3.api.call.timeout", 1..=u64::MAX)?)
        }
        Provider::Gcs => ("storage.gcs.bucket.name", None),
        Provider::Azure => ("storage.azure.container.name", None),
        Provider::Directory => ("storage.root", None),
    };
    let mut bucket = values.required(bucket_key)?.to_owned();
    if provider == Provider::Directory {
        bucket = std::path::absolute(&bucket)?.to_string_lossy().into_owned();
    }

    let timeout = timeout.map_or(config.call_timeout, Duration::from_millis);
    let mut store =
        StoreConfig::new(provider, &bucket, values.get("key.prefix").unwrap_or_default(), timeout)
            .with_context(|| format!("invalid {} or {}", values.key(bucket_key), values.key("key.prefix")))?;

    match provider {
        Provider::S3 => s3(&values, &mut store)?,
        Provider::Gcs => gcs(&values, &mut store)?,
        Provider::Azure => azure(&values, &mut store)?,
        Provider::Directory => {}
    }
    Ok(store)
}

/// Translates the keys of the plug-in's S3 backend.
fn s3(values: &Values<'_>, store: &mut StoreConfig) -> anyhow::Result<()> {
    values.copy(
        store,
        &[
            ("storage.s3.region", "region"),
            ("storage.aws.access.key.id", "access_key_id"),
            ("storage.aws.secret.access.key", "secret_access_key"),
            ("storage.aws.session.token", "session_token"),
        ],
    );

    values.at_most_one(&["storage.aws.access.key.id", "storage.aws.credentials.file"])?;
    store.credentials_file =
        values.get("storage.aws.credentials.file").map(|path| CredentialsFile::Plugin(path.into()));
    let provider_key = "storage.aws.credentials.provider.class";
    ensure!(
        values.get(provider_key).is_none_or(|class| class.starts_with(AWS_CREDENTIALS_PACKAGE)),
        "{} is not supported: Java classes cannot be loaded. Remove the key, and supply the credentials through \
         the environment or in {}",
        values.key(provider_key),
        values.key("storage.aws.credentials.file")
    );

    // A request names its bucket either in the host (`BUCKET.example.com/KEY`) or in the path
    // (`example.com/BUCKET/KEY`).
    let is_path_style = values.boolean("storage.s3.path.style.access.enabled")?;
    let endpoint =
        values.get("storage.s3.endpoint.url").map(|url| url.split_once("://").unwrap_or(("", url)));
    let is_address = |rest: &str| {
        rest.starts_with('[')
            || rest.split([':', '/']).next().is_some_and(|host| host.parse::<IpAddr>().is_ok())
    };
    // Like AWS's SDK, name the bucket in the host if that gives a valid host name, and the path style is not
    // requested.
    let is_in_host = is_path_style != Some(true)
        && store.bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !endpoint.is_some_and(|(_, rest)| is_address(rest));
    if let Some((scheme, rest)) = endpoint {
        let bucket = if is_in_host { format!("{}.", store.bucket) } else { String::new() };
        store.set("endpoint", format!("{scheme}://{bucket}{}", rest.trim_end_matches('/')));
        store.set("virtual_hosted_style_request", is_in_host.to_string());
    } else if is_path_style == Some(false) {
        // If the key is not set, the option keeps its default. That is the path style, which also works with
        // an endpoint from the environment.
        store.set("virtual_hosted_style_request", is_in_host.to_string());
    }

    if values.boolean("storage.aws.certificate.check.enabled")? == Some(false) {
        store.set("allow_invalid_certificates", "true");
    }
    if let Some(ms) = values.number("storage.s3.api.call.attempt.timeout", 1..=u64::MAX)? {
        store.set("timeout", format!("{ms}ms"));
    }

    let part_size = values.number("storage.s3.multipart.upload.part.size", 5 << 20..=2 << 30)?;
    store.part_size = part_size.map_or(store.part_size, |size| size as usize);

    store.storage_class = values.get("storage.s3.storage.class").map(str::to_owned);
    let is_usable = |class: &str| {
        class.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
            && !["GLACIER", "DEEP_ARCHIVE"].contains(&class)
    };
    ensure!(
        store.storage_class.as_deref().is_none_or(is_usable),
        "{} must be a class whose objects can be read at once, such as STANDARD_IA",
        values.key("storage.s3.storage.class")
    );
    Ok(())
}

/// Translates the keys of the plug-in's backend for Google Cloud Storage.
fn gcs(values: &Values<'_>, store: &mut StoreConfig) -> anyhow::Result<()> {
    let [json, path, default] =
        ["storage.gcs.credentials.json", "storage.gcs.credentials.path", "storage.gcs.credentials.default"];
    values.at_most_one(&[json, path, default])?;

    let endpoint = ("storage.gcs.endpoint.url", "base_url");
    values.copy(store, &[(json, "service_account_key"), (path, "application_credentials"), endpoint]);
    if values.boolean(default)? == Some(false) {
        store.set("skip_signature", "true");
    }
    Ok(())
}

/// Translates the keys of the plug-in's Azure backend.
fn azure(values: &Values<'_>, store: &mut StoreConfig) -> anyhow::Result<()> {
    const CONNECTION: &str = "storage.azure.connection.string";
    // Each row has the plug-in's key, the field of a connection string, and the option of `object_store`.
    const FIELDS: [(&str, &str, &str); 4] = [
        ("storage.azure.account.name", "AccountName", "account_name"),
        ("storage.azure.account.key", "AccountKey", "account_key"),
        ("storage.azure.sas.token", "SharedAccessSignature", "sas_token"),
        ("storage.azure.endpoint.url", "BlobEndpoint", "endpoint"),
    ];

    // The values come either from a connection string, such as `AccountName=a;AccountKey=k`, or from keys.
    let connection = values.get(CONNECTION).unwrap_or_default().split(';');
    let mut fields = connection.filter_map(|field| field.trim().split_once('=')).collect_map();
    for (key, field, option) in FIELDS {
        values.at_most_one(&[CONNECTION, key])?;
        fields.extend(values.get(key).map(|value| (field, value)));
        if let Some(value) = fields.get(field) {
            store.set(option, *value);
        }
    }

    // The account and the endpoint can each be derived from the other.
    let field = |name: &str| fields.get(name).copied();
    match (field("AccountName"), field("BlobEndpoint")) {
        _ if field("UseDevelopmentStorage") == Some("true") => store.set("use_emulator", "true"),
        (Some(account), None) => {
            let scheme = field("DefaultEndpointsProtocol").unwrap_or("https");
            let suffix = field("EndpointSuffix").unwrap_or("core.windows.net");
            store.set("endpoint", format!("{scheme}://{account}.blob.{suffix}"));
        }
        (None, Some(url)) => {
            let host = url.split_once("://").map_or(url, |(_, host)| host);
            store.set("account_name", host.split('.').next().unwrap_or(host));
        }
        (Some(_), Some(_)) => {}
        (None, None) => bail!("{} is required", values.key("storage.azure.account.name")),
    }

    if field("SharedAccessSignature").is_some() && field("AccountKey").is_none() {
        // Otherwise an identity in the environment would take precedence.
        store.set("credential_type", "sas_token");
    }

    let block_size = values.number("storage.azure.upload.block.size", 100 << 10..=2 << 30)?;
    store.part_size = block_size.map_or(store.part_size, |size| size as usize);
    Ok(())
}

/// The plug-in's values, by their names without the prefix. An error never quotes a value.
struct Values<'a> {
    prefix: &'a str,
    settings: &'a StaticConfig,
}

impl Values<'_> {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(&self.key(name)).map(str::trim).filter(|value| !value.is_empty())
    }

    fn required(&self, name: &str) -> anyhow::Result<&str> {
        self.get(name).with_context(|| format!("{} is required", self.key(name)))
    }

    fn boolean(&self, name: &str) -> anyhow::Result<Option<bool>> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let parsed = value.to_lowercase().parse::<bool>().ok();
        parsed.with_context(|| format!("{} must be true or false", self.key(name))).map(Some)
    }

    fn number(&self, name: &str, range: RangeInclusive<u64>) -> anyhow::Result<Option<u64>> {
        let Some(value) = self.get(name) else { return Ok(None) };
        match value.parse::<u64>() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => bail!("{} must be a number from {} to {}", self.key(name), range.start(), range.end()),
        }
    }

    fn at_most_one(&self, names: &[&str]) -> anyhow::Result<()> {
        let set: Vec<_> =
            names.iter().filter(|name| self.get(name).is_some()).map(|name| self.key(name)).collect();
        ensure!(set.len() <= 1, "{} exclude each other: keep one of them", set.join(" and "));
        Ok(())
    }

    /// Copies the values that are set to the options with which they are paired.
    fn copy(&self, store: &mut StoreConfig, pairs: &[(&str, &str)]) {
        for (name, option) in pairs {
            if let Some(value) = self.get(name) {
                store.set(option, value);
            }
        }
    }
}
