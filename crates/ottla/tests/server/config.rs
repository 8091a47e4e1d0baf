//! The static configuration of a real process: rejected and ignored configs, and config providers.

use ottla_metadata::authorizer::STANDARD_AUTHORIZER;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use rustix::process::Signal;

use crate::admin::{Cluster, node};
use crate::harness::Server;

#[tokio::test]
async fn custom_authorizer_fails_startup() {
    let mut server = Server::new(1).set("authorizer.class.name", "com.example.Authorizer");
    server.spawn();
    assert!(!server.wait_for_exit().await.success());
    assert!(server.output().contains("authorizer.class.name is not supported"));
    assert!(!server.path("data").exists());
}

#[tokio::test]
async fn node_without_an_authorizer_starts_in_a_cluster_with_acls_only_on_request() {
    const REFUSAL: &str = "the cluster has ACLs, but this node has no authorizer";
    let first = node();
    let open_arguments = first.arguments.clone();
    let first = first.set("authorizer.class.name", STANDARD_AUTHORIZER).set("super.users", "User:ANONYMOUS");
    let mut cluster = Cluster::start([first]).await;
    cluster.run("acl add alice --topic orders --operation read");

    let server = &mut cluster.nodes[0];
    server.stop(Signal::TERM).await;
    server.arguments = open_arguments;
    server.fails_to_start(REFUSAL).await;
    cluster.shell.fails(&format!("config check {}", server.arguments.join(" ")), REFUSAL);
    let (Ok(diagnosis) | Err(diagnosis)) =
        cluster.shell.run(&format!("doctor {}", server.path("data").display()), "");
    assert!(!diagnosis.contains(REFUSAL), "{diagnosis}");

    server.arguments.extend(["--set", "ottla.authorizer.ignore.acls=true"].map(String::from));
    server.start().await;

    // A new node gets the ACLs only from the cluster.
    let mut second = node();
    second.arguments.extend(["--join".into(), server.address()]);
    second.fails_to_start(REFUSAL).await;
}

#[tokio::test]
async fn configs_without_effect_produce_warnings() {
    // From the `server.properties` that Kafka ships.
    let protocols =
        "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
    let mut server =
        Server::new(1).set("listener.security.protocol.map", protocols).set("log.preallocate", "true");
    server.start().await;
    assert!(
        server.output().lines().any(|line| line.contains("no effect") && line.contains("log.preallocate"))
    );
}

#[tokio::test]
async fn placeholder_is_resolved_from_environment() {
    let mut server = Server::new(1)
        .set("config.providers", "env")
        .set("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider")
        .set("broker.rack", "${env:OTTLA_TEST_RACK}");
    server.spawn();
    assert!(!server.wait_for_exit().await.success());
    assert!(server.output().contains("cannot resolve ${env:OTTLA_TEST_RACK} in broker.rack"));

    server.environment.push(("OTTLA_TEST_RACK".into(), "hidden-rack".into()));
    server.start().await;
    let metadata = server.connection().await.send(&MetadataRequest::default()).await.unwrap();
    assert_eq!(metadata.brokers[0].rack.as_deref(), Some("hidden-rack"));
    assert!(!server.output().contains("hidden-rack") && !server.output().contains("no effect"));
}
