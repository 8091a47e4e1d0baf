//! The JSON API for users, ACLs and quotas.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_client::{
    Acl, AclOperation, AclPermission, Connection, ConnectionOptions, PatternType, ResourceType, Sasl,
    ScramCredential, ScramMechanism,
};
use ottla_security::jaas::SCRAM_MODULE;
use serde_json::{Value, json};

use super::{change, start, start_with_authorizer, wait_for};
use crate::harness::{Server, eventually, free_ports};

const USERS: &str = "/api/v1/users";
const ACLS: &str = "/api/v1/acls";
const QUOTAS: &str = "/api/v1/quotas";

/// Returns the strings of some fields of each item, joined by spaces.
fn lines(list: &Value, fields: &[&str]) -> Vec<String> {
    let line =
        |item: &Value| fields.iter().map(|it| item[it].as_str().unwrap_or("-")).collect::<Vec<_>>().join(" ");
    list["items"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn created_user_logs_in_with_its_latest_password_until_it_is_deleted() {
    let server = Server::new(2);
    let port = free_ports();
    let own = server.address();
    let controller = server.port + 1;
    let mut server = server
        .set(
            "listeners",
            &format!("PLAINTEXT://{own},CONTROLLER://127.0.0.1:{controller},CLIENT://127.0.0.1:{port}"),
        )
        .set(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
        )
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .set("listener.name.client.scram-sha-256.sasl.jaas.config", &format!("{SCRAM_MODULE} required;"))
        .set("ottla.monitor.interval.ms", "200");
    server.start().await;
    let root = ScramCredential { user: "root".into(), mechanism: ScramMechanism::Sha256, iterations: 4096 };
    server.client().await.admin().set_scram_credential(&root, "secret").await.unwrap();
    let http = server.http().with("Authorization", &format!("Basic {}", STANDARD.encode("root:secret")));
    wait_for(&http, USERS, "/total", json!(1)).await;
    let log_in = async |password: &str| {
        let sasl = Some(Sasl::scram(ScramMechanism::Sha256, "a/b", password));
        let address = format!("127.0.0.1:{port}").parse().unwrap();
        Connection::connect(&address, ConnectionOptions { sasl, ..Default::default() }).await.ok()
    };
    let user = |name, password| json!({ "name": name, "password": password });

    change(&http, "PUT", USERS, user("a/b", "first"), 404).await;
    for invalid in [user("a/b", ""), user("", "first"), user("User:a", "first")] {
        change(&http, "POST", USERS, invalid, 400).await;
    }
    change(&http, "POST", USERS, user("a/b", "first"), 200).await;
    wait_for(
        &http,
        "/api/v1/users?filter=a/b",
        "/items",
        json!(
            ["SCRAM-SHA-256", "SCRAM-SHA-512"]
                .map(|it| json!({ "user": "a/b", "mechanism": it, "iterations": 8192 }))
        ),
    )
    .await;
    change(&http, "POST", USERS, user("a/b", "other"), 409).await;
    eventually("the first password is valid", async || log_in("first").await).await;
    assert!(http.get("/users").await.body.contains("/acls?principal=User:a%2Fb"));

    change(&http, "PUT", USERS, user("a/b", "second"), 200).await;
    eventually("the second password is valid", async || log_in("second").await).await;
    assert!(log_in("first").await.is_none());

    change(&http, "DELETE", "/api/v1/users?name=a/b&confirm=a", Value::Null, 400).await;
    change(&http, "DELETE", "/api/v1/users?name=a/b&confirm=a/b", Value::Null, 200).await;
    wait_for(&http, USERS, "/total", json!(1)).await;
}

#[tokio::test]
async fn acls_are_added_by_preset_validated_and_removed_one_at_a_time() {
    let (_server, http) = start_with_authorizer().await;
    for grant in [
        json!({ "principal": "alice", "preset": "producer", "topic": "a-",
            "pattern_type": "prefixed", "transactional_id": "t" }),
        json!({ "principal": "User:bob", "preset": "consumer", "topic": "b", "group": "<g>", "host": "::1" }),
    ] {
        change(&http, "POST", ACLS, grant, 200).await;
    }
    for invalid in [
        json!({ "principal": "a", "preset": "producer" }),
        json!({ "principal": "a", "preset": "producer", "topic": "a*", "pattern_type": "prefixed" }),
        json!({ "principal": "a", "preset": "producer", "topic": "a", "host": "example.com" }),
        json!({ "principal": "a", "resource_type": "group", "resource_name": "g", "operation": "write" }),
    ] {
        change(&http, "POST", ACLS, invalid, 400).await;
    }
    let list = wait_for(&http, ACLS, "/total", json!(8)).await;
    let expected = [
        "User:alice * WRITE TOPIC PREFIXED a-",
        "User:alice * CREATE TOPIC PREFIXED a-",
        "User:alice * DESCRIBE TOPIC PREFIXED a-",
        "User:bob 0:0:0:0:0:0:0:1 READ TOPIC LITERAL b",
        "User:bob 0:0:0:0:0:0:0:1 DESCRIBE TOPIC LITERAL b",
        "User:bob 0:0:0:0:0:0:0:1 READ GROUP LITERAL <g>",
        "User:alice * WRITE TRANSACTIONAL_ID PREFIXED t",
        "User:alice * DESCRIBE TRANSACTIONAL_ID PREFIXED t",
    ];
    let fields = ["principal", "host", "operation", "resource_type", "pattern_type", "resource_name"];
    assert_eq!(lines(&list, &fields), expected);
    let page = http.get("/acls?principal=User:bob").await.body;
    assert!(page.contains("&lt;g&gt;") && !page.contains("<g>") && !page.contains("a-</bdi>"));

    let acl = &list["items"][3];
    change(&http, "DELETE", ACLS, acl.clone(), 400).await;
    assert_eq!(change(&http, "DELETE", "/api/v1/acls?confirm=b", acl.clone(), 200).await, *acl);
    change(&http, "DELETE", "/api/v1/acls?confirm=b", acl.clone(), 404).await;
    wait_for(&http, "/api/v1/acls?principal=User:bob", "/total", json!(2)).await;
}

#[tokio::test]
async fn hundred_thousand_acls_are_paged_and_filtered() {
    let (server, http) = start_with_authorizer().await;
    let admin = server.client().await.admin();
    let acl = |number: usize| Acl {
        resource_type: ResourceType::TOPIC,
        resource_name: format!("topic-{number:06}"),
        pattern_type: PatternType::LITERAL,
        principal: format!("User:user-{}", number % 1000),
        host: "*".to_owned(),
        operation: AclOperation::READ,
        permission: AclPermission::ALLOW,
    };
    for first in (0..100_000).step_by(5000) {
        admin.create_acls(&(first..first + 5000).map(acl).collect::<Vec<_>>()).await.unwrap();
    }
    let last = wait_for(&http, "/api/v1/acls?limit=1&page=100000", "/total", json!(100_000)).await;
    assert_eq!(lines(&last, &["resource_name"]), ["topic-099999"]);
    let page = http.get("/acls?filter=USER-999&page=2").await.body;
    assert!(page.contains("51–100 of 100") && page.len() < 100_000, "{} bytes", page.len());
}

#[tokio::test]
async fn quotas_are_set_listed_and_deleted_and_missing_authorizer_is_explained() {
    let (_server, http) = start(&[]).await;
    assert_eq!(http.json(ACLS).await["has_authorizer"], false);
    assert!(http.get("/acls").await.body.contains("authorizer.class.name"));

    for (quota, status) in [
        (json!({ "scope": "user", "user": "alice", "key": "producer_byte_rate", "value": 1024 }), 200),
        (
            json!({ "scope": "user_and_client_id", "client_id": "<a>",
                "key": "request_percentage", "value": 2.5 }),
            200,
        ),
        (json!({ "scope": "ip", "ip": "10.0.0.7", "key": "connection_creation_rate", "value": 5 }), 200),
        (json!({ "scope": "client_id", "user": "alice", "key": "producer_byte_rate", "value": 1 }), 400),
        (json!({ "scope": "user", "key": "connection_creation_rate", "value": 1 }), 400),
        (json!({ "scope": "user", "key": "producer_byte_rate", "value": -1 }), 400),
        (json!({ "scope": "user", "key": "producer_byte_rate" }), 400),
    ] {
        change(&http, "PUT", QUOTAS, quota, status).await;
    }
    let list = wait_for(&http, QUOTAS, "/total", json!(3)).await;
    let entities = [
        json!({ "user": null, "client-id": "<a>" }),
        json!({ "ip": "10.0.0.7" }),
        json!({ "user": "alice" }),
    ];
    assert_eq!([0, 1, 2].map(|index| list["items"][index]["entity"].clone()), entities);
    assert_eq!(list["items"][2]["quotas"], json!({ "producer_byte_rate": 1024.0 }));
    let page = http.get("/quotas").await.body;
    assert!(page.contains("1 KiB/s") && page.contains("&lt;a&gt;") && !page.contains("<a>"));

    let quota = json!({ "scope": "user", "user": "alice", "key": "producer_byte_rate" });
    let path = "/api/v1/quotas?confirm=producer_byte_rate";
    change(&http, "DELETE", QUOTAS, quota.clone(), 400).await;
    change(&http, "DELETE", path, quota.clone(), 200).await;
    wait_for(&http, "/api/v1/quotas?filter=alice", "/total", json!(0)).await;
    change(&http, "DELETE", path, quota.clone(), 404).await;
}
