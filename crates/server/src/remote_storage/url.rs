//! The syntax of `ottla.remote.storage.url`: `SCHEME://BUCKET/PREFIX?OPTION=VALUE&...`, or `file:///PATH`.
//!
//! DescribeConfigs and the log show the URL, so it must not contain secrets. An error never quotes a value.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ottla_config::Configuration;
use ottla_config::remote_storage::{Provider, URL_KEY};
use ottla_metadata::config::tables::WAREHOUSE_URL;
use percent_encoding::percent_decode_str;

use super::config::{StoreConfig, canonical_option, is_secret};

const NO_SECRETS: &str = "it must not contain credentials, because DescribeConfigs returns it; use the \
                          provider's environment variables, such as AWS_SECRET_ACCESS_KEY";

/// Checks the URLs of the remote storage, the warehouse and its catalog. Call this before showing them.
///
/// Errors: a URL is malformed, or contains an unknown option or a secret. The error contains no secret.
pub fn check_url(configuration: &Configuration) -> anyhow::Result<()> {
    let settings = configuration.static_config();
    for key in [URL_KEY, WAREHOUSE_URL, "ottla.iceberg.catalog.url", "ottla.iceberg.catalog.oauth.url"] {
        let Some(source) = configuration.source(key) else { continue };
        let url = settings.get(key).unwrap_or_default().trim();

        let checked = match key {
            WAREHOUSE_URL if url.is_empty() => Ok(()),
            URL_KEY | WAREHOUSE_URL => parse_parts(url, Duration::ZERO).map(drop),
            _ => super::catalog::check_no_credentials(url),
        };
        checked.map_err(|error| anyhow!("{source}: invalid {key}: {error:#}"))?;
    }
    Ok(())
}

/// Errors: the URL is malformed, or contains an unknown option or a secret.
pub fn parse_url(url: &str, call_timeout: Duration) -> anyhow::Result<StoreConfig> {
    parse_parts(url.trim(), call_timeout).with_context(|| format!("invalid {URL_KEY}"))
}

/// Parses a store's URL by hand. A general URL parser would remove `..` from the path, and so select another
/// prefix.
pub(super) fn parse_parts(url: &str, call_timeout: Duration) -> anyhow::Result<StoreConfig> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let Some(provider) = Provider::ALL.into_iter().find(|provider| provider.scheme() == scheme) else {
        bail!("it must begin with s3://, gs://, az:// or file://");
    };

    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut config = if provider == Provider::Directory {
        ensure!(location.starts_with('/'), "a directory is written with three slashes, as file:///mnt/kafka");
        StoreConfig::new(provider, &decode(location)?, "", call_timeout)?
    } else {
        let (bucket, path) = location.split_once('/').unwrap_or((location, ""));
        ensure!(!bucket.contains('@'), NO_SECRETS);
        ensure!(!bucket.contains(':'), "it names a bucket, not a server: write s3://BUCKET?endpoint=URL");
        let mut prefix = decode(path)?;
        if !prefix.is_empty() && !prefix.ends_with('/') {
            prefix.push('/');
        }
        StoreConfig::new(provider, bucket, &prefix, call_timeout)?
    };

    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (given, value) = parameter.split_once('=').context("an option must have the form NAME=VALUE")?;
        let name = canonical_option(provider, given)
            .with_context(|| format!("{scheme}:// has no option `{given}`"))?;
        let value = decode(value)?;

        let has_password = value.contains("://") && value.contains('@');
        ensure!(!is_secret(&name) && !has_password, NO_SECRETS);
        let names_bucket = ["aws_bucket", "google_bucket", "azure_container_name"].contains(&name.as_str());
        ensure!(!names_bucket, "the bucket follows {scheme}://, and cannot be an option");
        config.options.insert(name, value);
    }

    Ok(config)
}

fn decode(text: &str) -> anyhow::Result<String> {
    Ok(percent_decode_str(text).decode_utf8().context("a percent escape is not UTF-8")?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_config::Environment;

    fn describe(url: &str, variables: &[(&str, &str)]) -> String {
        match parse_url(url, Duration::ZERO) {
            Ok(config) => {
                let config = config.with_environment(&Environment::from_iter(variables.iter().copied()));
                format!("{config} {:?}", config.options)
            }
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn path_is_the_prefix_and_query_has_the_options() {
        for (url, expected) in [
            ("s3://b", "s3://b/ {}"),
            ("gs://b/", "gs://b/ {}"),
            ("s3://b/a%20b/c+d?region=r", r#"s3://b/a b/c+d/ {"aws_region": "r"}"#),
            ("az://c/p/?account_name=a", r#"az://c/p/ {"azure_storage_account_name": "a"}"#),
            ("file:///mnt/a/", "file:///mnt/a/ {}"),
        ] {
            assert_eq!(describe(url, &[]), expected);
        }
    }

    #[test]
    fn option_overrides_every_variable_that_sets_it() {
        let variables =
            [("AWS_ENDPOINT_URL", "a"), ("AWS_ENDPOINT_URL_S3", "b"), ("AWS_REGION", "r"), ("REGION", "x")];
        let expected = r#"s3://b/ {"aws_endpoint": "http://h:1", "aws_region": "r"}"#;
        assert_eq!(describe("s3://b?endpoint=http://h:1", &variables), expected);
    }

    #[test]
    fn invalid_url_is_rejected_without_showing_its_secrets() {
        for (url, expected) in [
            ("bucket", "must begin with s3://"),
            ("https://host/bucket", "must begin with s3://"),
            ("s3://", "the bucket must be a name"),
            ("s3://host:9000/bucket", "not a server"),
            ("s3://b//p", "must not begin with a slash"),
            ("s3://b/p/../q", "must not begin with a slash"),
            ("s3://b?regoin=r", "no option `regoin`"),
            ("s3://b?bucket=c", "cannot be an option"),
            ("file://mnt/a", "three slashes"),
            ("file:///", "an absolute path"),
            ("file:///a?region=r", "no option `region`"),
            ("s3://id:hunter2@b", "must not contain credentials"),
            ("s3://id:hunter2/x@b", "not a server"),
            ("s3://b?secret_access_key=hunter2", "must not contain credentials"),
            ("s3://b?token=hunter2", "must not contain credentials"),
            ("s3://b?proxy_url=http://u:hunter2@h", "must not contain credentials"),
            ("gs://b?service_account_key=hunter2", "must not contain credentials"),
            ("az://c?sas_token=hunter2", "must not contain credentials"),
            ("az://c?client_secret=hunter2", "must not contain credentials"),
            ("az://c?sig=hunter2", "no option `sig`"),
        ] {
            let error = describe(url, &[]);
            assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
        }
    }
}
