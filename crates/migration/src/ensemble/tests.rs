//! Tests that need no ZooKeeper server. The others are in `compat/ottla_compat/zookeeper/test_ensemble.py`.

use std::collections::BTreeMap;

use ottla_security::Configs;
use ottla_security::jvm;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::login::Login;
use super::*;

/// Parses space-separated settings. Those that start with `-D` are JVM properties.
fn parse(settings: &str) -> Result<EnsembleConfig, String> {
    let mut config = BTreeMap::from([("zookeeper.connect".to_owned(), "a".to_owned())]);
    let pairs = settings.split(' ').filter(|it| !it.starts_with("-D")).filter_map(|it| it.split_once('='));
    config.extend(pairs.map(|(key, value)| (format!("zookeeper.{key}"), value.to_owned())));
    EnsembleConfig::parse(&config, &jvm::parse("KAFKA_OPTS", settings)).map_err(|problem| problem.to_string())
}

fn load_login(jaas: &str, settings: &str) -> Result<Option<Login>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), jaas).unwrap();
    let config = parse(&format!("{settings} -Djava.security.auth.login.config={}", file.path().display()))?;
    config.login.load().map_err(|error| error.to_string())
}

async fn connect_error(settings: &str) -> String {
    let config = parse(&format!("connection.timeout.ms=1500 {settings}")).unwrap();
    Ensemble::connect(&config).await.map(drop).unwrap_err().to_string()
}

/// Starts a server that sends `bytes` on each connection, and keeps it open. Returns its address.
async fn server_sending(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut streams = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(bytes).await;
            streams.push(stream);
        }
    });
    address
}

#[test]
fn connect_string_has_servers_and_one_chroot() {
    for (text, expected) in [
        ("a", "a:2181"),
        ("a:1,b:,[::1]:3,[::2],/prod/kafka", "a:1,b:2181,[::1]:3,[::2]:2181/prod/kafka"),
        ("a:1/", "a:1"),
        ("a:1/k,b:2/k", "a:1/k,b:2/k"),
    ] {
        assert_eq!(parse(&format!("connect={text}")).unwrap().to_string(), expected);
    }
    for text in ["", "/k", "a:x", "a:0", ":1", "a/k/", "a//k", "a/..", "tcp://a:1", "a/\u{1}", "[a", "é"] {
        assert!(parse(&format!("connect={text}")).unwrap_err().starts_with("zookeeper.connect: "), "{text}");
    }
}

#[test]
fn invalid_or_unsupported_value_is_rejected_with_its_key() {
    for (settings, key) in [
        ("session.timeout.ms=0", "session.timeout.ms"),
        ("connection.timeout.ms=99999999999", "connection.timeout.ms"),
        ("max.in.flight.requests=-1", "max.in.flight.requests"),
        ("set.acl=yes", "set.acl"),
        ("-Dzookeeper.sasl.client=no", "sasl.client"),
        ("ssl.client.enable=true ssl.crl.enable=true", "ssl.crl.enable"),
        ("-Dzookeeper.client.secure=true -Dzookeeper.ssl.ocsp=true", "ssl.ocsp.enable"),
    ] {
        assert!(parse(settings).unwrap_err().starts_with(&format!("zookeeper.{key}: ")), "{settings}");
    }
}

#[test]
fn tls_key_overrides_its_jvm_property() {
    let properties = "-Dzookeeper.client.secure=true -Dzookeeper.ssl.keyStore.location=a \
                      -Dzookeeper.ssl.keyStore.password=secret -Dzookeeper.ssl.hostnameVerification=false";
    let get = |settings: &str, key| parse(&format!("{properties} {settings}")).unwrap().tls?.get(key);
    let value = |settings, key| get(settings, key).map(|config| config.value);
    assert_eq!(value("", "ssl.keystore.location").unwrap(), "a");
    assert_eq!(value("ssl.keystore.location=b", "ssl.keystore.location").unwrap(), "b");
    assert_eq!(value("", "ssl.key.password").unwrap(), "secret");
    assert_eq!(value("ssl.truststore.password=a", "ssl.truststore.password"), None);
    assert_eq!(value("ssl.client.enable=false", "ssl.keystore.location"), None);
    let check = "ssl.endpoint.identification.algorithm";
    assert_eq!(value("", check).unwrap(), "");
    assert_eq!(value("ssl.endpoint.identification.algorithm=HTTPS", check).unwrap(), "HTTPS");
    let config = parse(&format!("{properties} -Djava.security.auth.login.config=a")).unwrap();
    assert!(!format!("{config:?}").contains("secret"));
}

#[test]
fn login_is_taken_from_selected_jaas_section() {
    let jaas =
        "Client { a.B required username=a password=b; }; Other { a.B required username=c password=d; };";
    let digest = |user: &str, password: &str| Login::Digest { user: user.into(), password: password.into() };
    assert!(load_login(jaas, "") == Ok(Some(digest("a", "b"))));
    assert!(load_login(jaas, "-Dzookeeper.sasl.clientconfig=Other") == Ok(Some(digest("c", "d"))));
    assert!(load_login(jaas, "-Dzookeeper.sasl.client=false") == Ok(None));
    assert!(load_login("KafkaServer { a.B required; };", "") == Ok(None));
    for (jaas, settings, reason) in [
        (jaas, "-Dzookeeper.sasl.clientconfig=Absent", "the section Absent"),
        ("Client { a.B required password=secret; };", "", "needs the options username and password"),
        ("Client { a.B required password=secret }", "", "invalid JAAS syntax"),
    ] {
        let error = load_login(jaas, settings).err().unwrap();
        assert!(error.contains(reason) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn kerberos_login_needs_feature() {
    let jaas = "Client { com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true; };";
    let login = load_login(jaas, "-Dzookeeper.server.principal=zk/host@REALM");
    if cfg!(feature = "gssapi") {
        assert!(login == Ok(Some(Login::Kerberos { service: "zk".into(), host: Some("host".into()) })));
    } else {
        assert!(login.err().unwrap().contains("lacks the feature gssapi"));
    }
}

#[test]
fn secure_acls_need_identity_and_hide_sensitive_paths() {
    let mut secure = parse("set.acl=true").unwrap();
    assert!(secure.check_credentials().unwrap_err().to_string().contains("no identity is configured"));
    secure.set_password("a", "b");
    secure.check_credentials().unwrap();
    assert_eq!(acls("/config/users/a", &parse("").unwrap()), Acls::anyone_all());
    for path in ["/config/users", "/config/brokers/1", "/delegation_token/tokens/a"] {
        assert_eq!(acls(path, &secure), Acls::creator_all());
    }
    for path in ["/controller", "/config/topics/a", "/ottla/cluster"] {
        assert_eq!(*acls(path, &secure), [&Acls::creator_all()[..], &Acls::anyone_read()[..]].concat());
    }
}

#[tokio::test]
async fn error_states_cause_for_each_server() {
    let silent = server_sending(b"").await;
    // A bound socket that does not listen refuses connections, and keeps its port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed_address = closed.local_addr().unwrap();
    let error = connect_error(&format!("connect={closed_address},{silent}")).await;
    assert!(error.contains(&format!("{closed_address}: Connection refused")), "{error}");
    assert!(error.contains(&format!("{silent}: no response within 1500 ms")), "{error}");
}

#[tokio::test]
async fn server_of_another_protocol_causes_error() {
    let http = server_sending(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    let mut servers = vec![http.clone()];
    for bytes in [&[0xff; 64][..], &[0; 64], &[0x80; 64], b"\0\0\0\x01a"] {
        servers.push(server_sending(bytes).await);
    }
    let error = connect_error(&format!("connect={}", servers.join(","))).await;
    assert!(error.starts_with("cannot connect to ZooKeeper"), "{error}");
    let error =
        connect_error(&format!("connect={http} ssl.client.enable=true connection.timeout.ms=60000")).await;
    assert!(error.starts_with(&format!("the TLS handshake with ZooKeeper failed: {http}: ")), "{error}");
}
