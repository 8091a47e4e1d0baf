//! The location of a store and the options of its client, whichever keys they come from.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{bail, ensure};
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use object_store::path::Path;
use ottla_config::remote_storage::Provider;
use ottla_config::{Configuration, Environment};

use super::credentials::CredentialsFile;
use super::{plugin, url};

/// Default size in bytes of the parts of an upload. S3 requires at least 5 MiB.
const PART_SIZE: usize = 8 << 20;

/// Returns the canonical name of an option of the crate `object_store`, or `None` if it is unknown.
pub(super) fn canonical_option(provider: Provider, name: &str) -> Option<String> {
    match provider {
        Provider::S3 => Some(name.parse::<AmazonS3ConfigKey>().ok()?.as_ref().to_owned()),
        Provider::Gcs => Some(name.parse::<GoogleConfigKey>().ok()?.as_ref().to_owned()),
        Provider::Azure => Some(name.parse::<AzureConfigKey>().ok()?.as_ref().to_owned()),
        Provider::Directory => None,
    }
}

fn is_variable_of(provider: Provider, name: &str) -> bool {
    match provider {
        Provider::S3 => name.starts_with("AWS_"),
        Provider::Gcs => name.starts_with("GOOGLE_"),
        Provider::Azure => name.starts_with("AZURE_") || name == "IDENTITY_ENDPOINT",
        Provider::Directory => false,
    }
}

/// Returns `true` if the value of the option `name` is a secret.
pub(super) fn is_secret(name: &str) -> bool {
    ["_key", "_token", "_secret", "_key_base64"].iter().any(|suffix| name.ends_with(suffix))
}

/// The configuration of a store. It holds secrets, so it does not implement `Debug`.
#[derive(Clone)]
pub struct StoreConfig {
    /// The kind of the store.
    pub provider: Provider,
    /// The bucket, the container, or the absolute path of the directory.
    pub bucket: String,
    /// The beginning of every key.
    pub prefix: String,
    /// The options of the crate `object_store`, by canonical name.
    pub options: BTreeMap<String, String>,
    /// The file with the access key, if the options have none.
    pub credentials_file: Option<CredentialsFile>,
    /// The storage class of segments on S3.
    pub storage_class: Option<String>,
    /// Size in bytes of the parts of an upload.
    pub part_size: usize,
    /// The deadline of a call.
    pub call_timeout: Duration,
    /// The time after which a failed request is not retried. It is shorter than `call_timeout`, so that a
    /// call usually fails with the store's last error, and not with a timeout.
    pub retry_timeout: Duration,
}

impl StoreConfig {
    /// Errors: `bucket` or `prefix` is invalid.
    pub(super) fn new(
        provider: Provider,
        bucket: &str,
        prefix: &str,
        call_timeout: Duration,
    ) -> anyhow::Result<Self> {
        if provider == Provider::Directory {
            ensure!(
                bucket.starts_with('/') && Path::parse(bucket).is_ok_and(|path| !path.as_ref().is_empty()),
                "the directory must be an absolute path without `.`, `..` or `//`"
            );
        } else {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            ensure!(
                !bucket.is_empty() && bucket.bytes().all(is_allowed),
                "the bucket must be a name of letters, digits, `.`, `_` and `-`"
            );
        }

        // Parsing would strip a leading slash, so a sample key must come back unchanged.
        let key = format!("{prefix}key");
        ensure!(
            Path::parse(&key).is_ok_and(|path| path.as_ref() == key),
            "the key prefix must not begin with a slash, or contain `//`, `./`, `../` or a control character"
        );

        Ok(Self {
            provider,
            bucket: bucket.trim_end_matches('/').to_owned(),
            prefix: prefix.to_owned(),
            options: BTreeMap::new(),
            credentials_file: None,
            storage_class: None,
            part_size: PART_SIZE,
            call_timeout,
            retry_timeout: call_timeout / 4 * 3,
        })
    }

    /// Returns the store of a node, or `None` if it needs none.
    pub fn of_node(configuration: &Configuration) -> anyhow::Result<Option<Self>> {
        // DescribeConfigs returns the URL even on a node that needs no store.
        url::check_url(configuration)?;

        let config = configuration.resolve()?;
        let settings = configuration.static_config();
        let remote = &config.remote_storage;
        if !remote.is_enabled || !config.node.roles.broker {
            return Ok(None);
        }

        plugin::check_supported(remote, &settings)?;
        let store = match &remote.url {
            Some(url) => url::parse_url(url, remote.call_timeout)?,
            None => plugin::translate(remote, &settings)?,
        };

        let is_inside = |dir: &&String| {
            let keys = format!("{}/{}", store.bucket, store.prefix);
            std::path::absolute(dir).is_ok_and(|dir| std::path::Path::new(&keys).starts_with(dir))
        };
        let mut dirs = config.node.log_dirs.iter().chain([&config.node.metadata_log_dir]);
        if let Some(dir) = dirs.find(is_inside) {
            bail!(
                "the remote storage {store} is inside the log directory {dir}, and would be lost with it: use \
                 a directory outside, on storage that all brokers share"
            );
        }

        Ok(Some(store.with_environment(configuration.environment())))
    }

    /// Sets an option, given by any of its names. Panics if the provider has no such option.
    pub(super) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.options.insert(canonical_option(self.provider, name).expect("the option exists"), value.into());
    }

    /// Adds the provider's environment variables, for the options that are not set.
    pub fn with_environment(mut self, environment: &Environment) -> Self {
        let is_credential = |name: &str| {
            (is_secret(name) && !name.contains("encryption"))
                || ["google_service_account", "google_application_credentials"].contains(&name)
        };
        let has_credentials = self.options.keys().any(|name| is_credential(name));
        let has_endpoint = self.options.contains_key("aws_endpoint");

        for (variable, _) in environment.iter().filter(|(name, _)| is_variable_of(self.provider, name)) {
            let Some(name) = canonical_option(self.provider, &variable.to_lowercase()) else { continue };

            // These variables would be combined with the configured values, or take precedence over them. For
            // example, a session token of the environment does not belong to a configured access key.
            let conflicts =
                has_credentials && is_credential(&name) || has_endpoint && variable == "AWS_ENDPOINT_URL_S3";
            if !conflicts && let Some(value) = environment.get(variable) {
                self.options.entry(name).or_insert_with(|| value.to_owned());
            }
        }

        // Without another source of credentials, S3 uses the shared file of AWS's tools.
        let sources = ["aws_access_key_id", "aws_web_identity_token_file"];
        if self.provider == Provider::S3 && !sources.iter().any(|name| self.options.contains_key(*name)) {
            self.credentials_file = self.credentials_file.or_else(|| CredentialsFile::shared(environment));
        }
        self
    }
}

/// Formats the location as a URL, without the options.
impl fmt::Display for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}/{}", self.provider.scheme(), self.bucket, self.prefix)
    }
}
