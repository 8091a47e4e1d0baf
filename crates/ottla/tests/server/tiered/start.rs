//! The checks of the store at the start, and by `ottla config check`.

use std::net::TcpListener;

use ottla_seaweedfs::SeaweedFs;
use rustix::process::Signal;

use super::fixture::{Store, broker, broker_at};
use super::proxy::{Fault, Proxy};
use crate::command::Shell;
use crate::harness::{Server, free_ports};

async fn check_start_fails(mut server: Server, variables: &[(&str, &str)], expected: &str) {
    server.environment.extend(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    server.spawn();
    assert!(!server.wait_for_exit().await.success());
    assert!(server.output().contains(expected), "no `{expected}`");
    assert!(!server.output().contains("hunter2") && !server.path("data").exists());
}

#[tokio::test]
async fn s3_wrong_credentials_or_missing_bucket_end_the_start() {
    let s3 = SeaweedFs::start().unwrap();
    let url = s3.url("p");
    check_start_fails(broker_at(&url), &[("AWS_SECRET_ACCESS_KEY", "hunter2")], "check the credentials")
        .await;
    let metadata_service = format!("http://127.0.0.1:{}", free_ports());
    let no_key = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "HOME"].map(|name| (name, ""));
    let variables = [&no_key[..], &[("AWS_METADATA_ENDPOINT", &metadata_service)]].concat();
    check_start_fails(broker_at(&url), &variables, "found no credentials").await;
    let endpoint = s3.endpoint();
    let expected = "the bucket absent does not exist; create it";
    check_start_fails(broker_at("s3://absent"), &[("AWS_ENDPOINT_URL", &endpoint)], expected).await;
    check_start_fails(broker_at("s3://b?region=eu%20west"), &[], "the region and the endpoint").await;
    let read_only = Proxy::start(&s3, Fault::ReadOnly).url();
    check_start_fails(broker_at(&read_only), &[], "allow the credentials to write and delete").await;

    let shell = Shell::default().with("AWS_METADATA_ENDPOINT", &metadata_service);
    shell.fails(&format!("restore {url} --dry-run"), "found no credentials");

    let overloaded = Proxy::start(&s3, Fault::Overloaded).endpoint();
    let mut server = broker_at(&url);
    let variables = [&no_key[..], &[("AWS_METADATA_ENDPOINT", &overloaded)]].concat();
    server.environment.extend(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    server.start().await;
    assert!(server.output().contains("remote storage is unavailable; starting without the check"));
}

#[tokio::test]
async fn missing_directory_or_store_ends_the_start() {
    let server = broker_at(&format!("{}/absent", Store::directory().url()));
    check_start_fails(server, &[], "create or mount the directory").await;
    let server = broker();
    let inside = format!("file://{}", server.path("data/history").display());
    check_start_fails(server.set("ottla.remote.storage.url", &inside), &[], "inside the log directory").await;
    let server = broker().set("remote.log.storage.system.enable", "true");
    check_start_fails(server, &[], "set ottla.remote.storage.url").await;
}

#[tokio::test]
async fn unreachable_or_silent_store_only_causes_a_warning() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for port in [free_ports(), silent.local_addr().unwrap().port()] {
        let mut server = broker_at(&format!("s3://b?endpoint=http://127.0.0.1:{port}"));
        server.start().await;
        assert!(server.output().contains("remote storage is unavailable; starting without the check"));
        assert!(server.stop(Signal::TERM).await.success());
    }
}

#[test]
fn config_check_reports_invalid_store_without_connecting() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = |setting: &str| format!("config check --data-dir {} --set {setting}", dir.path().display());
    let url = format!("ottla.remote.storage.url=s3://b?endpoint=http://{}", listener.local_addr().unwrap());
    let shell = Shell::default();
    assert!(shell.run(&check(&url), "").unwrap().contains("The configuration is valid"));
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());

    let error = shell.run(&check(&format!("{url}&secret_access_key=hunter2")), "").unwrap_err();
    assert!(error.contains("must not contain credentials") && !error.contains("hunter2"), "{error}");
    shell.fails(&check("ottla.remote.storage.url=hdfs://b"), "must begin with s3://");
    shell.fails(
        &check(&format!("{url}&unsigned_payload=maybe")),
        "invalid configuration of the remote storage",
    );
    shell.fails(&check(&format!("{url} --set rsm.config.encryption.enabled=true")), "is not supported");
}

#[tokio::test]
async fn tiny_cache_or_url_with_disabled_tiering_ends_the_start() {
    let store = Store::directory();
    for (key, value, expected) in [
        ("ottla.remote.cache.bytes", "512", "at least 1048576"),
        ("remote.log.storage.system.enable", "false", "remove one of them"),
    ] {
        check_start_fails(broker_at(&store.url()).set(key, value), &[], expected).await;
    }
}
