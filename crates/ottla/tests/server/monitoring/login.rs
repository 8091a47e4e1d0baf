//! The HTTP listener of a secured node: TLS, logins, sessions and the user's rights.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_client::ClientTls;
use ottla_security::jaas::{OAUTHBEARER_MODULE, PLAIN_MODULE};
use serde_json::{Value, json};

use super::http::NO_HANDLER;
use crate::harness::{Server, eventually, free_ports};
use crate::http_client::{Http, Response};
use crate::schemas::{listener, with_listeners};
use crate::secure_mode::{admin, joining_node, secure_node};
use crate::tls::{AUTHORIZER, fixture, tls_server};

const TOPICS: &str = "/api/v1/topics";

/// Returns a client with TLS that trusts the CA in the file `ca`, and presents the key store `identity`.
fn https(server: &Server, ca: &str, identity: Option<&str>) -> Http {
    let mut configs = BTreeMap::from([("ssl.truststore.location".to_owned(), ca.to_owned())]);
    configs.extend(identity.map(|name| ("ssl.keystore.location".to_owned(), fixture(name))));
    server.http().with_tls(ClientTls::from_configs(&configs).unwrap().config())
}

/// Returns a client with TLS of a node that runs with `--secure`.
fn secure_https(node: &Server) -> Http {
    https(node, node.path("data/ottla-ca.pem").to_str().unwrap(), None)
}

fn basic(http: &Http, user: &str, password: &str) -> Http {
    http.with("Authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
}

fn admin_password(node: &Server) -> String {
    let properties = fs::read_to_string(node.path("data/client.properties")).unwrap();
    properties.split_once("password=\"").unwrap().1.split_once('"').unwrap().0.to_owned()
}

/// Returns a client that sends the headers of a browser's form.
fn browser(http: &Http) -> Http {
    let origin = format!("https://{}", http.address);
    http.with("X-Ottla-Console", "").with("User-Agent", "Mozilla/5.0").with("Origin", &origin)
}

async fn submit(http: &Http, fields: &str) -> Response {
    let form = http.with("Content-Type", "application/x-www-form-urlencoded");
    form.try_send("POST", "/login", fields).await.unwrap()
}

/// Submits the login form until it is accepted, and returns a client with the session's cookie.
async fn log_in(http: &Http, fields: &str) -> Http {
    let accepted = async || submit(&browser(http), fields).await.header("set-cookie").map(str::to_owned);
    let cookie = eventually("the login is accepted", accepted).await;
    http.with("Cookie", &format!("other=ü; {}", cookie.split_once(';').unwrap().0))
}

async fn wait_for_status(http: &Http, path: &str, status: u16) {
    let condition = format!("GET {path} has status {status}");
    eventually(&condition, async || (http.get(path).await.status == status).then_some(())).await;
}

/// Returns a node with the additional listener `CLIENT`, which has PLAIN with the user alice.
fn with_client_listener(protocol: &str) -> Server {
    let server = Server::new(2);
    let own = server.address();
    let controller = server.port + 1;
    let client = free_ports();
    let listeners =
        format!("PLAINTEXT://{own},CONTROLLER://127.0.0.1:{controller},CLIENT://127.0.0.1:{client}");
    let protocols = format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:{protocol}");
    let users = format!("{PLAIN_MODULE} required user_alice=\"alice-secret\";");
    server
        .set("listeners", &listeners)
        .set("listener.security.protocol.map", &protocols)
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("listener.name.client.plain.sasl.jaas.config", &users)
}

#[tokio::test]
async fn secure_node_serves_only_the_probes_without_tls_or_a_login() {
    let mut node = secure_node().0.set("connection.failed.authentication.delay.ms", "300");
    node.start().await;
    assert!(node.output().contains("console https://") && node.output().contains("To use the console"));
    let plain = node.http();
    let https = secure_https(&node);
    let password = admin_password(&node);
    for path in ["/livez", "/readyz"] {
        wait_for_status(&plain, path, 200).await;
        wait_for_status(&https, path, 200).await;
    }
    let location = format!("https://{}/topics?page=2", plain.address);
    assert_eq!(plain.get("/topics?page=2").await.header("location"), Some(&*location));
    for path in [TOPICS, "/metrics", "/metrics/cluster"] {
        let response = basic(&plain, "admin", &password).get(path).await;
        assert!(response.status == 400 && response.body.contains("https://"), "{response:?}");
        let response = https.get(path).await;
        assert_eq!(response.status, 401);
        assert!(response.header("www-authenticate").unwrap().starts_with("Basic "));
        assert_eq!(basic(&https, "admin", &password).get(path).await.status, 200);
    }
    assert_eq!(submit(&browser(&plain), &format!("username=admin&password={password}")).await.status, 400);
    for (user, password) in [("admin", "wrong-secret"), ("admin", ""), ("unknown", &password)] {
        let start = Instant::now();
        assert_eq!(basic(&https, user, password).get(TOPICS).await.status, 401);
        assert!(start.elapsed() >= Duration::from_millis(300));
    }
    for header in ["Basic !", "Basic", "Bearer a.b.c", "Digest a", "Basic ü"] {
        assert_eq!(https.with("Authorization", header).get(TOPICS).await.status, 401, "{header}");
    }
    let output = node.output();
    assert!(output.contains("authentication failed") && !output.contains("wrong-secret"));
    assert!(!output.contains(&password));
}

#[tokio::test]
async fn failed_login_on_each_http_port_names_its_client_and_only_an_existing_user() {
    let mut node = with_listeners(secure_node().0).set("ottla.monitor.interval.ms", "1000");
    node.start().await;
    let ca = node.path("data/ottla-ca.pem").to_str().unwrap().to_owned();
    let tls = ClientTls::from_configs(&BTreeMap::from([("ssl.truststore.location".to_owned(), ca)])).unwrap();

    for http in [node.http(), listener(&node, "registry"), listener(&node, "rest")] {
        let http = http.with_tls(tls.config()).with("User-Agent", "shop/1.0 (Linux)");
        for user in ["admin", "swapped-secret"] {
            assert_eq!(basic(&http, user, "old-secret").get(TOPICS).await.status, 401);
        }
    }

    let shell = admin(&node);
    let clients = shell.run("client list shop", "").unwrap();
    for name in ["http", "registry", "rest"] {
        let is_listed =
            |line: &str| line.contains("User:admin") && line.contains(&format!("(listener {name})"));
        assert!(clients.lines().any(is_listed), "{clients}");
    }
    let findings = shell.run("diagnose", "").unwrap_or_else(|output| output);
    assert!(findings.contains("Client shop/1.0 of user admin at 127.0.0.1"), "{findings}");
    assert!(![clients, findings, node.output()].concat().contains("-secret"));
}

#[tokio::test]
async fn denied_listings_name_the_missing_right() {
    let (mut node, _) = secure_node();
    node.start().await;
    let admin = admin(&node);
    admin.run("user create eve", "s3cret\n").unwrap();
    admin.fails("user config shop", "Only SCRAM users can be looked up");

    let eve = admin.with("OTTLA_SASL_USER", "eve").with("OTTLA_SASL_PASSWORD", "s3cret");
    eve.prints("topic list --json", "", "[").await;
    eve.fails("client list", "DESCRIBE on the cluster");
    eve.fails("events", "DESCRIBE on the cluster");
}

#[tokio::test]
async fn browser_session_ends_with_logout_and_with_a_change_of_its_credential() {
    let (mut node, _) = secure_node();
    node.start().await;
    let https = secure_https(&node);
    let shell = admin(&node);
    let browser = browser(&https);
    let fields = "username=alice&password=first";
    shell.run("user create alice", "first\n").unwrap();
    let session = log_in(&https, fields).await;
    assert!(session.get("/topics").await.body.contains("alice"));

    assert_eq!(browser.get("/topics?a=b").await.header("location"), Some("/login?next=%2Ftopics%3Fa%3Db"));
    let page = browser.get("/login").await.body;
    let style = page.split('"').find(|part| part.ends_with(".css")).unwrap();
    assert_eq!(browser.get(style).await.status, 200);
    let rejected = submit(&browser, "username=%22%3E%3Cscript%3E&password=x").await;
    assert!(rejected.status == 401 && rejected.header("set-cookie").is_none());
    assert!(rejected.body.contains("password is wrong") && !rejected.body.contains("\"><script>"));
    for origin in ["https://evil.example", ""] {
        assert_eq!(submit(&browser.with("Origin", origin), fields).await.status, 403);
    }
    for (next, location) in [("/groups", "/groups"), ("//a.b", "/"), ("/%5Ca.b", "/"), ("/%09/a.b", "/")] {
        let response = submit(&browser, &format!("{fields}&next={next}")).await;
        assert_eq!(response.header("location"), Some(location));
        let cookie = response.header("set-cookie").unwrap();
        assert!(["__Host-", "; HttpOnly", "; SameSite=", "; Secure"].iter().all(|it| cookie.contains(it)));
    }

    let other = log_in(&https, fields).await;
    assert_eq!(other.with("X-Ottla-Console", "").send("POST", "/logout", Value::Null).await.status, 403);
    assert_eq!(other.send("POST", "/logout", Value::Null).await.status, 204);
    assert_eq!((other.get(TOPICS).await.status, session.get(TOPICS).await.status), (401, 200));

    let script = basic(&https, "alice", "first");
    assert_eq!(script.get(TOPICS).await.status, 200);
    shell.run("user alter alice", "second\n").unwrap();
    wait_for_status(&session, TOPICS, 401).await;
    wait_for_status(&script, TOPICS, 401).await;
    let session = log_in(&https, "username=alice&password=second").await;
    shell.run("user delete alice", "").unwrap();
    wait_for_status(&session, TOPICS, 401).await;
}

#[tokio::test]
async fn restricted_user_on_three_secure_nodes_sees_only_its_topics_and_cannot_delete() {
    let (mut first, seed) = secure_node();
    first.start().await;
    let mut others = [joining_node(&seed, &first), joining_node(&seed, &first)];
    for node in &mut others {
        node.start().await;
    }
    let shell = admin(&first);
    for topic in ["orders", "payroll"] {
        shell
            .prints(&format!("topic create {topic} --replica-assignment 1:2:3 --if-not-exists"), "", "")
            .await;
    }
    shell.run("acl add alice -o read --topic orders", "").unwrap();
    shell.run("user create alice", "s3cret\n").unwrap();
    let mut sessions = Vec::new();
    for node in [&first, &others[0], &others[1]] {
        let alice = log_in(&secure_https(node), "username=alice&password=s3cret").await;
        eventually("the topic is listed", async || alice.get(TOPICS).await.body.find("orders")).await;
        for path in [TOPICS, "/", "/topics", "/events", "/diagnosis", "/acls", "/metrics", "/safe-to-stop"] {
            assert!(!alice.get(path).await.body.contains("payroll"), "{path}");
        }
        assert_eq!(alice.get("/api/v1/topics/payroll").await.status, 403);
        // Two of the nodes forward this to the active controller.
        let deletion = alice.send("DELETE", "/api/v1/topics/orders?confirm=orders", Value::Null).await;
        assert_eq!(deletion.status, 403, "{deletion:?}");
        assert_eq!(alice.get("/metrics").await.status, 403);
        sessions.push(alice);
    }
    shell.run("produce orders", "apples\n").unwrap();
    let records = "/api/v1/topics/orders/records";
    let plan = sessions[0].json(&format!("{records}/deletion")).await;
    let copy = json!({"partition": 0, "offset": 0, "to_topic": "orders"});
    assert_eq!(sessions[0].send("DELETE", &format!("{records}?confirm=orders"), plan).await.status, 403);
    assert_eq!(sessions[0].send("POST", &format!("{records}/resend"), copy).await.status, 403);
    assert_eq!(sessions[0].get(&format!("{records}/export")).await.body.lines().count(), 1);
    assert_eq!(sessions[0].get("/api/v1/topics/payroll/records/export").await.status, 403);
    let logs = [&first, &others[0], &others[1]].map(Server::output).concat();
    assert!(logs.lines().any(|line| line.contains("User:alice") && line.contains("orders")), "the audit log");
    let mut elsewhere = sessions[0].clone();
    elsewhere.address.clone_from(&sessions[1].address);
    assert_eq!(elsewhere.get(TOPICS).await.status, 401);

    shell.run("acl add alice -o describe --cluster", "").unwrap();
    wait_for_status(&sessions[1], "/api/v1/acls", 200).await;
    assert_eq!(sessions[1].get("/metrics").await.status, 403);
    shell.run("acl add alice -o describe --topic * --group *", "").unwrap();
    wait_for_status(&sessions[1], "/metrics", 200).await;
    let root = basic(&secure_https(&others[1]), "admin", &admin_password(&first));
    let deletion = root.send("DELETE", "/api/v1/topics/payroll?confirm=payroll", Value::Null).await;
    assert_eq!(deletion.status / 100, 2, "{deletion:?}");
}

#[tokio::test]
async fn client_certificate_logs_in_with_the_mapping_rules_and_server_certificate_is_reloaded() {
    let server = tls_server(2);
    let store = server.path("node.pem");
    fs::copy(fixture("broker.pem"), &store).unwrap();
    let mut server = server
        .set("ssl.keystore.location", store.to_str().unwrap())
        .set("ssl.client.auth", "requested")
        .set("ssl.principal.mapping.rules", "RULE:^CN=(alice|broker|v1)(,.*)?$/$1/")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:broker;User:alice")
        .set("ottla.http.listener", "127.0.0.1:0");
    server.start().await;
    let with = |identity| https(&server, &fixture("ca.pem"), identity);
    let alice = with(Some("alice.pem"));
    let restricted = with(Some("v1.pem"));
    let response = with(None).get(TOPICS).await;
    assert!(response.status == 401 && response.body.contains("client certificate"), "{response:?}");
    assert_eq!(restricted.send("POST", TOPICS, json!({"name": "a"})).await.status, 403);
    assert_eq!(alice.send("POST", TOPICS, json!({"name": "a"})).await.status / 100, 2);
    assert!(with(Some("v3-expired.pem")).try_send("GET", TOPICS, "").await.is_err());

    // Only the renewed certificate has this name.
    let renewed = alice.with("Host", "kafka.example.com");
    assert!(renewed.try_send("GET", "/livez", "").await.is_err());
    fs::copy(fixture("broker-renewed.pem"), &store).unwrap();
    eventually("the certificate is reloaded", async || renewed.try_send("GET", "/livez", "").await.ok())
        .await;
    assert_eq!(alice.get(TOPICS).await.status, 200);
}

#[tokio::test]
async fn sasl_listener_without_tls_allows_logins_on_loopback_and_public_metrics() {
    let mut server = with_client_listener("SASL_PLAINTEXT").set("ottla.http.metrics.login.required", "false");
    server.start().await;
    let http = server.http();
    assert_eq!((http.get(NO_HANDLER).await.status, http.get("/metrics").await.status), (401, 200));
    assert_eq!(basic(&http, "alice", "wrong").get(NO_HANDLER).await.status, 401);
    assert_eq!(basic(&http, "alice", "alice-secret").get(NO_HANDLER).await.status, 404);
    let session = log_in(&http, "username=alice&password=alice-secret").await;
    assert_eq!(session.get(NO_HANDLER).await.status, 404);
}

#[tokio::test]
async fn bearer_token_logs_in_until_it_expires() {
    let handler = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
                   OAuthBearerUnsecuredValidatorCallbackHandler";
    let mut server = with_client_listener("SASL_SSL")
        .set("ssl.keystore.location", &fixture("broker.pem"))
        .set("sasl.enabled.mechanisms", "OAUTHBEARER")
        .set("listener.name.client.oauthbearer.sasl.jaas.config", &format!("{OAUTHBEARER_MODULE} required;"))
        .set("listener.name.client.oauthbearer.sasl.server.callback.handler.class", handler)
        .set("ottla.http.listener", "127.0.0.1:0");
    server.start().await;
    let https = https(&server, &fixture("ca.pem"), None);
    assert!(https.get("/login").await.body.contains("OAuth token"));
    assert_eq!(https.get("/metrics").await.header("www-authenticate"), Some("Bearer realm=\"Ottla\""));
    // On a loaded machine a token may expire before its first use.
    let (script, session) = eventually("a token is accepted", async || {
        let claims = json!({"sub": "alice", "exp": SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3});
        let token = [json!({"alg": "none"}), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()) + ".");
        let script = https.with("Authorization", &format!("Bearer {}", token.concat()));
        let response = submit(&https, &format!("token={}", token.concat())).await;
        let session = https.with("Cookie", response.header("set-cookie")?.split_once(';')?.0);
        let statuses = (script.get("/metrics").await.status, session.get(NO_HANDLER).await.status);
        (statuses == (200, 404)).then_some((script, session))
    })
    .await;
    wait_for_status(&script, "/metrics", 401).await;
    assert_eq!(session.get(NO_HANDLER).await.status, 401);
}

#[tokio::test]
async fn listener_without_tls_borrows_the_certificate_of_another_without_its_client_authentication() {
    let mut server = with_client_listener("SASL_PLAINTEXT")
        .set("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT")
        .set("inter.broker.listener.name", "PLAINTEXT")
        .set("ssl.keystore.location", &fixture("broker.pem"))
        .set("ssl.truststore.location", &fixture("trust.jks"))
        .set("ssl.client.auth", "required")
        .set("ottla.http.listener", "127.0.0.1:0");
    server.start().await;
    let with = |identity| https(&server, &fixture("ca.pem"), identity);
    assert_eq!(with(Some("alice.pem")).get(NO_HANDLER).await.status, 401);
    assert_eq!(basic(&with(None), "alice", "alice-secret").get(NO_HANDLER).await.status, 404);
}

#[tokio::test]
async fn console_is_closed_if_its_listener_has_no_login() {
    for listener in ["plaintext", "misspelled"] {
        let mut server =
            with_client_listener("SASL_PLAINTEXT").set("ottla.http.security.listener.name", listener);
        server.start().await;
        assert!(server.output().contains("console is closed"));
        for path in ["/", "/login", "/metrics", TOPICS] {
            let response = basic(&server.http(), "alice", "alice-secret").get(path).await;
            assert!(response.status == 403 && response.body.contains("ottla.http.security.listener.name"));
        }
        assert_eq!(server.http().get("/livez").await.status, 200);
    }
}

#[tokio::test]
async fn authorizer_without_logins_gives_the_console_the_rights_of_anonymous() {
    let mut server =
        Server::new(2).set("authorizer.class.name", AUTHORIZER).set("allow.everyone.if.no.acl.found", "true");
    server.start().await;
    let http = server.http();
    let shell = crate::command::Shell::default().with("OTTLA_BOOTSTRAP", server.address());
    shell.run("topic create orders", "").unwrap();
    shell.run("topic create payroll", "").unwrap();
    shell.run("acl add alice -o read --topic payroll", "").unwrap();
    wait_for_status(&http, "/api/v1/topics/payroll", 403).await;
    assert_eq!(
        (http.get("/api/v1/topics/orders").await.status, http.get("/metrics").await.status),
        (200, 200)
    );
    shell.run("acl add alice -o describe --cluster", "").unwrap();
    wait_for_status(&http, "/metrics", 403).await;
}

#[tokio::test]
async fn password_guesses_of_one_address_are_limited_across_connections() {
    let mut server =
        with_client_listener("SASL_PLAINTEXT").set("connection.failed.authentication.delay.ms", "0");
    server.start().await;
    let http = server.http();
    let alice = basic(&server.http(), "alice", "alice-secret");
    assert_eq!(alice.get(NO_HANDLER).await.status, 404);
    let began = Instant::now();
    let mut checked = 0;
    while basic(&http, "alice", "wrong").get(NO_HANDLER).await.status != 429 {
        checked += 1;
        assert!(checked <= 20 + began.elapsed().as_secs());
    }
    wait_for_status(&alice, NO_HANDLER, 404).await;
}

#[tokio::test]
async fn console_without_a_login_has_tls_if_all_client_listeners_have_it() {
    let mut server = with_client_listener("SSL").set("ssl.keystore.location", &fixture("broker.pem"));
    server.start().await;
    assert_eq!(https(&server, &fixture("ca.pem"), None).get(NO_HANDLER).await.status, 404);
    assert_eq!(server.http().get(NO_HANDLER).await.status, 404, "this machine is exempt");
}

#[tokio::test]
async fn open_controller_does_not_serve_the_cluster_metrics_of_secured_brokers() {
    let controller = Server::new(1).set("process.roles", "controller");
    let port = controller.port + 1;
    let cluster_id = "MkU3OEVBNTcwNTJENDM2Qg";
    let mut controller = controller.set("listeners", &format!("CONTROLLER://127.0.0.1:{port}"));
    let broker = with_client_listener("SASL_PLAINTEXT").set("process.roles", "broker").set("node.id", "2");
    let listeners = format!("PLAINTEXT://{},CLIENT://127.0.0.1:{}", broker.address(), free_ports());
    let mut broker = broker.set("listeners", &listeners).set("inter.broker.listener.name", "PLAINTEXT");
    for node in [&mut controller, &mut broker] {
        let voters = format!("controller.quorum.voters=1@127.0.0.1:{port}");
        node.arguments.extend(["--cluster-id", cluster_id, "--set", &voters].map(String::from));
        node.start().await;
    }
    wait_for_status(&controller.http(), "/metrics/cluster", 403).await;
    assert_eq!(controller.http().get("/metrics").await.status, 200);
}
