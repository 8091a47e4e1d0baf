//! Tests with stores that `keytool` and `openssl` wrote (tests/fixtures/tls/generate.sh).

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use rustls::{Connection, ProtocolVersion};

use super::replacement::handshake;
use super::trust::TrustStore;
use super::*;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls");
const BROKER: &str = "keystore.location=@broker.pem truststore.location=@ca.pem";
const TRUSTS_CA: &str = "truststore.location=@ca.pem";
const VERSIONS: [&str; 2] = ["enabled.protocols=TLSv1.2", "enabled.protocols=TLSv1.3"];

/// Parses blank-separated configs without their `ssl.` prefix. `@NAME` is the path of a fixture, and `<NAME`
/// its text on one line.
fn configs(text: &str) -> BTreeMap<String, String> {
    let config = |config: &str| {
        let (key, value) = config.split_once('=').unwrap();
        let value = match value.split_at_checked(1) {
            Some(("@", name)) => format!("{FIXTURES}/{name}"),
            Some(("<", name)) => fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap().replace('\n', " "),
            _ => value.to_owned(),
        };
        (format!("ssl.{key}"), value)
    };
    text.split_whitespace().map(config).collect()
}

fn stores(text: &str) -> Stores {
    Stores::load(&configs(text)).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn server(text: &str) -> Result<ServerTls, TlsConfigError> {
    ServerTls::new(&configs(text), &Stores::load(&configs(text))?)
}

fn connect(client: &str, listener: &str, host: &str) -> Result<Connection, String> {
    let client = ClientTls::from_configs(&configs(client)).unwrap();
    handshake(client.config(), server(listener).unwrap().config(), host).map_err(|error| error.to_string())
}

/// Returns the principal name of `client` at a listener that requires certificates.
fn principal(client: &ClientTls, listener: &str) -> Result<String, String> {
    let server = server(&format!("{BROKER} client.auth=required {listener}")).unwrap();
    let connection = handshake(client.config(), server.config(), "localhost").map_err(|e| e.to_string())?;
    server.principal_name(&connection.peer_certificates().unwrap()[0])
}

fn client_with(name: &str) -> ClientTls {
    ClientTls::from_configs(&configs(&format!("{TRUSTS_CA} keystore.location=@{name}.pem"))).unwrap()
}

#[test]
fn key_store_loads_in_every_format_whatever_its_declared_type() {
    let expected = stores(BROKER).keys[0].cert.clone();
    for text in [
        "keystore.type=PEM keystore.key=<broker.pem keystore.certificate.chain=<broker.pem",
        "keystore.key=<broker-3des.pem keystore.certificate.chain=<broker.pem key.password=key-secret",
        "keystore.location=@broker-pbes2.pem key.password=key-secret",
        "keystore.location=@broker-3des.pem key.password=key-secret",
        "keystore.location=@broker-openssl.p12 keystore.password=store-secret keystore.type=JKS",
        "keystore.location=@broker-legacy.p12 keystore.password=store-secret key.password=store-secret",
        "keystore.location=@broker-keytool.p12 keystore.password=store-secret keystore.type=pkcs12",
        "keystore.location=@broker-two-passwords.p12 keystore.password=store-secret key.password=key-secret",
        "keystore.location=@broker.jks keystore.password=store-secret key.password=key-secret \
         keystore.type=PKCS12",
    ] {
        let keys = stores(text).keys;
        assert_eq!((keys.len(), &keys[0].cert), (1, &expected), "{text}");
    }
    let chained = stores("keystore.location=@v3-by-intermediate.p12 keystore.password=store-secret");
    assert_eq!(chained.keys[0].cert, stores("keystore.location=@v3-by-intermediate.pem").keys[0].cert);
}

#[test]
fn key_in_sec1_form_signs_a_handshake() {
    assert_eq!(principal(&client_with("alice-sec1"), ""), principal(&client_with("alice"), ""));
}

#[test]
fn trust_store_loads_in_every_format() {
    for text in [
        "truststore.certificates=<ca.pem",
        "truststore.location=@trust.jks",
        "truststore.location=@trust.jks truststore.password=store-secret",
        "truststore.location=@trust.p12 truststore.password=store-secret",
        // The certificate of a key entry is trusted, and the key's password is not needed.
        "truststore.location=@broker.jks truststore.password=store-secret",
        "truststore.location=@broker-two-passwords.p12 truststore.password=store-secret",
    ] {
        assert_eq!(connect(text, BROKER, "localhost").err(), None, "{text}");
    }
    assert!(connect("", BROKER, "localhost").unwrap_err().contains("UnknownIssuer"), "public roots");
}

#[test]
fn invalid_config_is_reported_with_key_and_file_but_without_secret() {
    let wrong_store_password = "the store password is wrong";
    for (text, key, reason) in [
        ("keystore.location=@missing", "keystore.location", "missing: No such file"),
        ("keystore.location=/dev/zero", "keystore.location", "not a regular file"),
        ("keystore.location=@odd-subject.txt", "keystore.location", "not a JKS, PKCS12 or PEM store"),
        (
            "keystore.location=@broker.jks keystore.password=x-secret",
            "keystore.location",
            wrong_store_password,
        ),
        (
            "keystore.location=@broker-legacy.p12 keystore.password=x",
            "keystore.location",
            wrong_store_password,
        ),
        ("keystore.location=@broker.jks keystore.password=store-secret", "keystore.location", "key.password"),
        (
            "keystore.location=@broker-keytool.p12 keystore.password=store-secret key.password=x-secret",
            "keystore.location",
            "broker-keytool.p12: the private key cannot be decrypted",
        ),
        ("keystore.location=@broker-3des.pem key.password=x-secret", "keystore.location", "be decrypted"),
        ("keystore.location=@broker-pbes2.pem", "keystore.location", "set ssl.key.password"),
        ("keystore.location=@broker.pem key.password=key-secret", "keystore.location", "not encrypted"),
        (
            "keystore.location=@broker.pem keystore.password=x-secret",
            "keystore.location",
            "no store password",
        ),
        ("keystore.location=@", "keystore.location", "tls.key: No such file"),
        (
            "keystore.location=@trust.jks keystore.password=store-secret",
            "keystore.location",
            "no private key",
        ),
        ("keystore.key=<alice.pem keystore.certificate.chain=<broker.pem", "keystore.key", "does not match"),
        ("keystore.key=<alice.pem", "keystore.key", "ssl.keystore.certificate.chain must also be set"),
        ("keystore.key=<alice.pem keystore.location=@alice.pem", "keystore.location", "cannot be combined"),
        ("keystore.type=PKCS11", "keystore.type", "not supported"),
        (TRUSTS_CA, "keystore.location", "needs a key store"),
        ("truststore.location=@trust.p12", "truststore.location", "set its password"),
        ("truststore.location=@trust.jks truststore.password=x", "truststore.location", wrong_store_password),
        (
            "truststore.location=@trust-openssl.p12 truststore.password=store-secret",
            "truststore.location",
            "no trusted certificate",
        ),
        ("keystore.location=@broker.pem enabled.protocols=TLSv1,TLSv1.1", "enabled.protocols", "TLSv1.2"),
        (
            "keystore.location=@broker.pem cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA",
            "cipher.suites",
            "add one",
        ),
        ("keystore.location=@broker.pem principal.mapping.rules=RULE:a", "principal.mapping.rules", "rule 1"),
        ("keystore.location=@broker.pem engine.factory.class=a.Factory", "engine.factory.class", "plugin"),
    ] {
        let error = server(text).expect_err(text);
        assert_eq!(error.key, format!("ssl.{key}"), "{text}");
        assert!(error.reason.contains(reason) && !error.reason.contains("-secret"), "{text}: {error}");
    }
}

#[test]
fn truncated_store_is_rejected() {
    let passwords = Passwords { store: Some("store-secret"), key: None };
    for name in ["trust.jks", "fuzz-3des.p12"] {
        let bytes = fs::read(format!("{FIXTURES}/{name}")).unwrap();
        let is_accepted = |size| StoreContents::parse_key_store(&bytes[..size], passwords).is_ok();
        assert_eq!((0..=bytes.len()).find(|size| is_accepted(*size)), Some(bytes.len()), "{name}");
    }
}

#[test]
fn client_certificate_is_accepted_or_rejected_as_in_java() {
    for version in VERSIONS {
        for (name, expected) in [
            ("alice", Ok("CN=alice,O=Ottla")),
            ("v1", Ok("CN=v1")),
            ("v1-by-intermediate", Ok("CN=v1")),
            ("v3-by-intermediate", Ok("CN=v3")),
            ("intermediate", Ok("CN=intermediate")),
            ("any-usage", Ok("CN=any-usage")),
            ("self-signed", Err("no certificates")),
            ("server-only", Err("InvalidPurpose")),
            ("v1-expired", Err("Expired")),
            ("v3-expired", Err("Expired")),
            ("v1-by-forged-ca", Err("BadSignature")),
            ("v3-by-forged-ca", Err("BadSignature")),
            ("v1-by-alice", Err("UnknownIssuer")),
            ("v3-by-alice", Err("invalid peer certificate")),
            ("v1-by-v1", Err("UnknownIssuer")),
            ("v1-by-too-deep", Err("UnknownIssuer")),
            ("v3-by-too-deep", Err("invalid peer certificate")),
            ("v1-by-constrained", Err("outside the name constraints")),
        ] {
            match (principal(&client_with(name), version), expected) {
                (Err(error), Err(reason)) if error.contains(reason) => {}
                (Ok(actual), Ok(expected)) if actual == expected => {}
                (actual, _) => panic!("{name} with {version}: {actual:?}"),
            }
        }
    }
}

#[test]
fn trusted_leaf_is_accepted_but_cannot_issue() {
    let own = principal(&client_with("self-signed"), "truststore.location=@self-signed.pem");
    assert_eq!(own.as_deref(), Ok("CN=self-signed"));
    for (trusted, issued) in [("alice", "v3-by-alice"), ("alice", "v1-by-alice"), ("v1", "v1-by-v1")] {
        let chain = |name| stores(&format!("keystore.location=@{name}.pem")).keys[0].cert.clone();
        let store = TrustStore::new(chain(trusted)[..1].to_vec()).unwrap();
        let verify = |name| {
            let chain = chain(name);
            let now = rustls::pki_types::UnixTime::now();
            store.verify(&chain[0], &chain[1..], trust::Role::Client, now).is_ok()
        };
        assert_eq!((verify(trusted), verify(issued)), (true, false), "{issued}");
    }
}

#[test]
fn certificate_without_its_private_key_is_rejected() {
    for (version, (victim, thief)) in
        VERSIONS.into_iter().flat_map(|v| [(v, ("v1", "broker")), (v, ("alice", "any-usage"))])
    {
        let entry = |name| Arc::clone(&stores(&format!("keystore.location=@{name}.pem")).keys[0]);
        let stolen = CertifiedKey::new(entry(victim).cert.clone(), Arc::clone(&entry(thief).key));
        let stores = Stores { keys: vec![Arc::new(stolen)], ..stores(TRUSTS_CA) };
        let error = principal(&ClientTls::new(&configs(""), &stores).unwrap(), version).unwrap_err();
        assert!(error.contains("BadSignature"), "{victim} with {version}: {error}");
    }
}

#[test]
fn requested_certificate_may_be_missing_but_not_invalid() {
    let listener = format!("{BROKER} client.auth=requested");
    assert_eq!(connect(TRUSTS_CA, &listener, "localhost").unwrap().peer_certificates(), None);
    assert!(
        connect(&format!("{TRUSTS_CA} keystore.location=@v3-expired.pem"), &listener, "localhost").is_err()
    );
    assert!(connect(TRUSTS_CA, &format!("{BROKER} client.auth=required"), "localhost").is_err());
}

#[test]
fn server_certificate_must_be_trusted_and_name_host() {
    for version in VERSIONS {
        for (name, host, is_trusted, has_name) in [
            ("broker", "localhost", true, true),
            ("broker", "127.0.0.1", true, true),
            ("broker", "broker", true, false),
            ("broker", "127.0.0.2", true, false),
            ("localhost-v1", "LOCALHOST", true, true),
            ("localhost-v1", "127.0.0.1", true, false),
            ("localhost-with-other-name", "localhost", true, false),
            ("broker-forged", "localhost", false, true),
            ("v1-by-constrained", "localhost", false, true),
            ("alice", "alice", false, true),
        ] {
            let listener = format!("keystore.location=@{name}.pem {version}");
            let unverified = format!("{TRUSTS_CA} endpoint.identification.algorithm=");
            let results = [TRUSTS_CA, &unverified].map(|client| connect(client, &listener, host).is_ok());
            assert_eq!(results, [is_trusted && has_name, is_trusted], "{name} as {host} with {version}");
        }
    }
}

#[test]
fn subject_is_formatted_as_in_java_and_then_mapped() {
    let in_java = fs::read_to_string(format!("{FIXTURES}/odd-subject.txt")).unwrap();
    assert_eq!(principal(&client_with("odd-subject"), ""), Ok(in_java));
    let rules = "principal.mapping.rules=RULE:^CN=([^,]*),O=Ottla$/$1/U";
    assert_eq!(principal(&client_with("alice"), rules).as_deref(), Ok("ALICE"));
    assert!(principal(&client_with("odd-subject"), rules).unwrap_err().contains("no rule"));
}

#[test]
fn only_listed_protocols_and_cipher_suites_are_negotiated() {
    let negotiated = |client: &str, listener: &str| {
        let connection =
            connect(&format!("{TRUSTS_CA} {client}"), &format!("{BROKER} {listener}"), "localhost");
        let connection = connection.ok()?;
        Some((connection.protocol_version()?, connection.negotiated_cipher_suite()?.suite().as_str()?))
    };
    let suite = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
    assert_eq!(
        negotiated("", &format!("cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA,{suite}")),
        Some((ProtocolVersion::TLSv1_2, suite))
    );
    assert_eq!(
        negotiated("", "cipher.suites=TLS_CHACHA20_POLY1305_SHA256,TLS_AES_256_GCM_SHA384"),
        Some((ProtocolVersion::TLSv1_3, "TLS13_CHACHA20_POLY1305_SHA256"))
    );
    assert_eq!(negotiated("protocol=TLSv1.2", "").unwrap().0, ProtocolVersion::TLSv1_2);
    assert_eq!(negotiated("enabled.protocols=TLSv1.3", "enabled.protocols=TLSv1.1,TLSv1.2"), None);
}

#[test]
fn replacement_must_keep_subject_names_and_stores() {
    for (text, expected) in [
        ("keystore.location=@broker-renewed.pem", None),
        ("keystore.location=@broker-other-subject.pem", Some("from CN=broker to CN=other")),
        ("keystore.location=@broker-other-subject.pem allow.dn.changes=true", None),
        ("keystore.location=@broker-lost-name.pem", Some("lacks the alternative name")),
        ("keystore.location=@broker-lost-name.pem allow.san.changes=true", None),
        ("keystore.location=@v3-expired.pem", Some("must not replace a valid certificate")),
        ("keystore.location=", Some("number of keys")),
        ("truststore.location=", Some("trust store cannot be added")),
    ] {
        let text = format!("{BROKER} {text}");
        match (check_replacement(&configs(&text), &stores(BROKER), &stores(&text)), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(reason)) if error.reason.contains(reason) => {}
            (result, _) => panic!("{text}: {result:?}"),
        }
    }
}

#[test]
fn handshake_check_needs_trust_in_client_only_with_client_auth() {
    let trusted = stores(BROKER);
    let forged = stores(&format!("{BROKER} keystore.location=@broker-forged.pem"));
    assert!(check_handshake(&configs(""), &trusted, &forged).is_err());
    assert_eq!(check_handshake(&configs(""), &forged, &trusted), Ok(()));
    assert!(check_handshake(&configs("client.auth=required"), &forged, &trusted).is_err());
}

#[test]
fn certificate_without_dns_name_cannot_escape_name_constraints() {
    use rcgen::{BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair};

    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let permitted_subtrees = vec![GeneralSubtree::DnsName("team.example".into())];
    ca.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    let ca_key = KeyPair::generate().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ca_path = dir.path().join("ca.pem");
    let path = dir.path().join("leaf.pem");
    fs::write(&ca_path, ca.self_signed(&ca_key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(ca, ca_key);
    let is_accepted = |names: Vec<String>| {
        let mut leaf = CertificateParams::new(names).unwrap();
        let key = KeyPair::generate().unwrap();
        leaf.distinguished_name.push(DnType::CommonName, "localhost");
        fs::write(&path, key.serialize_pem() + &leaf.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        let client = configs(&format!("{TRUSTS_CA} keystore.location={}", path.display()));
        let listener = format!("truststore.location={}", ca_path.display());
        principal(&ClientTls::from_configs(&client).unwrap(), &listener).is_ok()
    };
    assert_eq!([vec!["a.team.example".to_owned()], vec![]].map(is_accepted), [true, false]);
}

#[test]
fn certificates_that_issue_each_other_cost_few_signature_checks() {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    // Each one is a valid issuer of all others, so there are 9! paths.
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let chain = vec![params.self_signed(&key).unwrap().der().clone(); 10];
    let store = stores(TRUSTS_CA).trust();
    let start = std::time::Instant::now();
    let result =
        store.verify(&chain[0], &chain[1..], trust::Role::Client, rustls::pki_types::UnixTime::now());
    assert_eq!(result, Err(rustls::CertificateError::UnknownIssuer));
    assert!(start.elapsed().as_secs() < 10);
}

#[test]
fn host_name_that_ends_in_a_number_is_verified() {
    let certified = rcgen::generate_simple_self_signed(["kafka.1".into()]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.pem");
    fs::write(&path, certified.signing_key.serialize_pem() + &certified.cert.pem()).unwrap();
    let client =
        ClientTls::from_configs(&configs(&format!("truststore.location={}", path.display()))).unwrap();
    let listener = server(&format!("keystore.location={}", path.display())).unwrap();
    let is_accepted = |host| {
        let (config, name) = client.for_host(host);
        handshake(config, listener.config(), &name.to_str()).is_ok()
    };
    assert_eq!(["kafka.1", "kafka.2"].map(is_accepted), [true, false]);
}

#[test]
fn differences_name_what_only_kafka_would_accept() {
    let found = |text: &str, verifies_peers| {
        let found = differences(&configs(text), &stores(text), verifies_peers);
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(found(BROKER, true), "");
    assert_eq!(found("truststore.location=@v3-expired.pem", false), "");
    for (text, expected) in [
        ("truststore.location=@v3-expired.pem", "renew it (CN=v3)"),
        ("truststore.location=@v1-by-constrained.pem", "outside them (CN=constrained)"),
        ("truststore.location=@weak.pem", "or Ed25519 (CN=weak)"),
        ("truststore.location=@weak.pem", "with SHA-256 (CN=weak)"),
        ("truststore.location=@v1.pem", "CA:TRUE (CN=v1)"),
        ("keystore.location=@pss.pem", "TLS 1.3 (CN=localhost)"),
        ("enabled.protocols=TLSv1.1,TLSv1.2", "ssl.enabled.protocols: TLSv1.1: not supported"),
        (
            "cipher.suites=TLS_AES_256_GCM_SHA384,TLS_RSA_WITH_AES_128_CBC_SHA",
            ": TLS_RSA_WITH_AES_128_CBC_SHA: ",
        ),
    ] {
        assert!(found(text, true).contains(expected), "{text}: {}", found(text, true));
    }
}

#[test]
fn pss_key_signs_for_both_sides() {
    let stores = "keystore.location=@pss.pem truststore.location=@pss.pem client.auth=required";
    assert!(connect(stores, stores, "localhost").unwrap().peer_certificates().is_some());
}

#[test]
fn owner_of_trusted_leaf_cannot_change_its_contents() {
    let key = rcgen::KeyPair::generate().unwrap();
    let [trusted, forged] = ["alice.example", "broker.example"].map(|name| {
        rcgen::CertificateParams::new([name.to_owned()]).unwrap().self_signed(&key).unwrap().der().clone()
    });
    let store = TrustStore::new(vec![trusted.clone()]).unwrap();
    let now = rustls::pki_types::UnixTime::now();
    assert_eq!(
        [trusted, forged].map(|it| store.verify(&it, &[], trust::Role::Server, now).is_ok()),
        [true, false]
    );
}

/// Returns the configs of a client whose CA has `params`, and those of a listener that trusts that CA.
fn client_and_listener_of_ca(
    mut params: rcgen::CertificateParams,
) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "retired");
    let ca_key = rcgen::KeyPair::generate().unwrap();
    let mut listener = configs("keystore.location=@broker.pem client.auth=required");
    listener.insert("ssl.truststore.certificates".into(), params.self_signed(&ca_key).unwrap().pem());

    let key = rcgen::KeyPair::generate().unwrap();
    let leaf =
        rcgen::CertificateParams::default().signed_by(&key, &rcgen::Issuer::new(params, ca_key)).unwrap();
    let mut client = configs(TRUSTS_CA);
    client.insert("ssl.keystore.key".into(), key.serialize_pem());
    client.insert("ssl.keystore.certificate.chain".into(), leaf.pem());
    (client, listener)
}

#[test]
fn ca_outside_its_validity_admits_no_client_of_a_strict_listener_and_is_reported_by_any() {
    for (first_year, last_year, is_valid) in [(2000, 2001, false), (2200, 2201, false), (2000, 2201, true)] {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(first_year, 1, 1);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let (client, mut listener) = client_and_listener_of_ca(params);
        let client = ClientTls::from_configs(&client).unwrap();

        for is_strict in [false, true] {
            listener.insert(STRICT_TRUST.into(), is_strict.to_string());
            let stores = Stores::load(&listener).unwrap();
            let server = ServerTls::new(&listener, &stores).unwrap();
            let is_admitted = handshake(client.config(), server.config(), "localhost").is_ok();
            assert_eq!(is_admitted, is_valid || !is_strict, "{first_year} to {last_year}, {is_strict}");

            let found = differences(&listener, &stores, true);
            assert_eq!(
                found.iter().any(|found| found.reason.contains("a trusted CA has expired")),
                !is_valid
            );
        }
    }
}

#[test]
fn strict_listener_needs_a_trust_store_for_client_certificates() {
    let mut listener = configs("keystore.location=@broker.pem client.auth=requested");
    listener.insert(STRICT_TRUST.into(), "true".into());
    let error = ServerTls::new(&listener, &Stores::load(&listener).unwrap()).unwrap_err();
    assert_eq!(error.key, "ssl.truststore.location");
}
