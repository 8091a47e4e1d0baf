//! Tests of the plug-in's configs, from their keys to the store's client.

use ottla_config::remote_storage::CLASS_KEY;
use ottla_config::{Configuration, Environment, Options};

use super::*;

const CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const BACKEND: &str = "storage.backend.class";
const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";
const URL_KEY: &str = "ottla.remote.storage.url";
const S3: &str =
    "storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage storage.s3.bucket.name=b";
const GCS: &str =
    "storage.backend.class=io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage storage.gcs.bucket.name=b";
const AZURE: &str = "storage.backend.class=io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage \
                     storage.azure.container.name=c";

/// Loads a configuration for the plug-in. A key gets the plug-in's prefix, unless it begins with `/`.
fn load(settings: &str, variables: &[(&str, &str)]) -> Configuration {
    let settings = format!("/remote.log.storage.system.enable=true /{CLASS_KEY}={CLASS} {settings}");
    let complete = |it: &str| it.strip_prefix('/').map_or_else(|| format!("rsm.config.{it}"), str::to_owned);
    let set = settings.split_whitespace().map(complete).collect();
    let environment = Environment::from_iter(variables.iter().copied());
    Configuration::parse(&Options { set, environment, ..Options::default() }).unwrap()
}

/// Returns the location and the options of a configuration, which must be valid.
fn translated(settings: &str, variables: &[(&str, &str)]) -> String {
    let configuration = load(settings, variables);
    check_config(&configuration).unwrap();
    let store = StoreConfig::of_node(&configuration).unwrap().unwrap();
    store.options.iter().fold(store.to_string(), |text, (name, value)| format!("{text} {name}={value}"))
}

#[test]
fn keys_of_each_backend_become_options() {
    let virtual_host = "aws_virtual_hosted_style_request";
    for (settings, expected) in [
        (format!("{S3} key.prefix=p- storage.s3.region=r"), "s3://b/p- aws_region=r".to_owned()),
        (
            format!("{S3} storage.s3.endpoint.url=https://h/"),
            format!("s3://b/ aws_endpoint=https://b.h {virtual_host}=true"),
        ),
        (
            format!("{S3} storage.s3.endpoint.url=http://h:1 storage.s3.path.style.access.enabled=TRUE"),
            format!("s3://b/ aws_endpoint=http://h:1 {virtual_host}=false"),
        ),
        (
            format!("{S3} storage.s3.endpoint.url=http://10.0.0.1:1"),
            format!("s3://b/ aws_endpoint=http://10.0.0.1:1 {virtual_host}=false"),
        ),
        (
            format!("{S3} storage.aws.certificate.check.enabled=false storage.s3.api.call.attempt.timeout=9"),
            "s3://b/ allow_invalid_certificates=true timeout=9ms".to_owned(),
        ),
        (
            format!("{GCS} storage.gcs.credentials.default=false storage.gcs.endpoint.url=http://h"),
            "gs://b/ google_base_url=http://h google_skip_signature=true".to_owned(),
        ),
        (
            format!(
                "{AZURE} storage.azure.connection.string=AccountName=a;AccountKey=aw==;EndpointSuffix=cn"
            ),
            "az://c/ azure_storage_account_key=aw== azure_storage_account_name=a \
             azure_storage_endpoint=https://a.blob.cn"
                .to_owned(),
        ),
        (
            format!("{AZURE} storage.azure.endpoint.url=https://a.h storage.azure.sas.token=sig=s"),
            "az://c/ azure_credential_type=sas_token azure_storage_account_name=a \
             azure_storage_endpoint=https://a.h azure_storage_sas_key=sig=s"
                .to_owned(),
        ),
        (
            format!(
                "/remote.log.storage.manager.impl.prefix=x. /x.storage.root=/mnt/a /x.key.prefix=p/ \
                 /x.{BACKEND}={BACKEND_PACKAGE}filesystem.FileSystemStorage"
            ),
            "file:///mnt/a/p/".to_owned(),
        ),
        (format!("{S3} /{CLASS_KEY}=a.Plugin /{URL_KEY}=file:///mnt/a"), "file:///mnt/a/".to_owned()),
    ] {
        assert_eq!(translated(&settings, &[]), expected);
    }
}

#[test]
fn sizes_and_deadline_of_s3_are_honored() {
    let settings = "storage.s3.multipart.upload.part.size=6000000 storage.s3.api.call.timeout=7 \
                    storage.s3.storage.class=STANDARD_IA";
    let store = StoreConfig::of_node(&load(&format!("{S3} {settings}"), &[])).unwrap().unwrap();
    let expected = (6_000_000, Duration::from_millis(7), Some("STANDARD_IA"));
    assert_eq!((store.part_size, store.call_timeout, store.storage_class.as_deref()), expected);
}

#[test]
fn configured_key_is_not_combined_with_session_token_of_the_environment() {
    let variables = [
        ("KAFKA_RSM_CONFIG_STORAGE_AWS_ACCESS_KEY_ID", "i"),
        ("KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_ACCESS_KEY_ID", "other"),
        ("AWS_SESSION_TOKEN", "other"),
        ("AWS_REGION", "r"),
    ];
    assert_eq!(
        translated(S3, &variables),
        "s3://b/ aws_access_key_id=i aws_region=r aws_secret_access_key=s"
    );
}

#[test]
fn unsupported_or_invalid_key_is_rejected() {
    for (settings, expected) in [
        ("encryption.enabled=true", "rsm.config.encryption.enabled is not supported"),
        ("encryption.enabled=true /ottla.remote.storage.url=s3://b", "encryption.enabled is not supported"),
        ("encryption.enabled=yes", "must be true or false"),
        ("segment.format=iceberg", "rsm.config.segment.format is not supported"),
        ("/remote.log.storage.manager.class.name=a.Plugin", "a.Plugin is not supported"),
        ("storage.backend.class=a.Hdfs", "rsm.config.storage.backend.class is not supported"),
        ("storage.proxy.host=h", "cannot use a SOCKS proxy"),
        ("storage.aws.credentials.provider.class=a.Vault", "Java classes cannot be loaded"),
        ("storage.s3.bucket.name=", "rsm.config.storage.s3.bucket.name is required"),
        ("storage.s3.storage.class=GLACIER", "can be read at once"),
        ("storage.s3.multipart.upload.part.size=1", "must be a number from 5242880"),
        ("storage.s3.endpoint.url=minio:9000", "must be an http:// or https:// URL"),
        ("storage.aws.access.key.id=i", "Missing SecretAccessKey"),
        ("storage.aws.credentials.file=/absent", "cannot read the credentials file /absent"),
        ("key.prefix=/p", "must not begin with a slash"),
    ] {
        let error = format!("{:#}", check_config(&load(&format!("{S3} {settings}"), &[])).unwrap_err());
        assert!(error.contains(expected), "{settings}: {error}");
    }
}

#[test]
fn quoted_service_account_key_is_rejected_without_showing_it() {
    let configuration = load(&format!(r#"{GCS} storage.gcs.credentials.json="hunter2""#), &[]);
    let error = format!("{:#}", check_config(&configuration).unwrap_err());
    assert!(error.contains("without quotes") && !error.contains("hunter2"), "{error}");
}

#[test]
fn controller_needs_no_store() {
    let settings = "/process.roles=controller /node.id=1 /controller.listener.names=CONTROLLER \
                    /listeners=CONTROLLER://127.0.0.1:9093 /controller.quorum.voters=1@127.0.0.1:9093";
    assert!(StoreConfig::of_node(&load(settings, &[])).unwrap().is_none());
}

#[test]
fn key_without_effect_gets_a_warning_with_the_reason() {
    for (settings, expected) in [
        ("key.prefix=p /rlmm.config.remote.log.metadata.topic.num.partitions=5", None),
        ("fetch.chunk.cache.size=1", Some("see ottla.remote.cache.bytes")),
        ("compression.enabled=true", Some("uploaded unchanged")),
        ("storage.gcs.bucket.name=b", Some("another storage backend")),
        ("storage.s3.regoin=r", Some("did you mean rsm.config.storage.s3.region?")),
        ("storage.key.prefix=p", Some("did you mean rsm.config.key.prefix?")),
        (
            "/rlmm.config.remote.log.metadata.common.client.security.protocol=SSL",
            Some("inter-broker listener"),
        ),
        ("/remote.log.storage.system.enable=false", Some("remote.log.storage.system.enable is not true")),
        ("/ottla.remote.storage.url=s3://c", Some("replaces the plug-in")),
    ] {
        let configuration = load(&format!("{S3} {settings}"), &[]);
        let reasons: Vec<_> = configuration.warnings().iter().map(|warning| &warning.reason).collect();
        assert_eq!(reasons.is_empty(), expected.is_none(), "{settings}: {reasons:?}");
        assert!(reasons.iter().all(|it| it.contains(expected.unwrap())), "{settings}: {reasons:?}");
    }
}

#[test]
fn secrets_are_hidden_from_effective_values() {
    let secrets = "storage.aws.secret.access.key=x storage.azure.connection.string=x storage.proxy.password=x \
                   /rlmm.config.remote.log.metadata.common.client.sasl.jaas.config=x";
    let values = load(&format!("{S3} {secrets}"), &[]).values();
    let of_plugins = values.iter().filter(|it| it.key.contains(".config.") && !it.key.ends_with(BACKEND));
    let shown: Vec<_> = of_plugins.map(|it| it.value.as_deref()).collect();
    assert_eq!(shown, [None, None, None, None, Some("b")]);
}
