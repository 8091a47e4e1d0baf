//! OAUTHBEARER with real signatures, and with key sets from a file and from HTTP and HTTPS servers.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, crypto};
use ottla_broker::testkit::sasl::bearer;
use ottla_security::jaas::OAUTHBEARER_MODULE;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::{Socket, check_startup_error, with_sasl};
use crate::harness::{Server, eventually};

const JAAS: &str = "listener.name.client.oauthbearer.sasl.jaas.config";
const HANDLER: &str = "listener.name.client.oauthbearer.sasl.server.callback.handler.class";
const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";

/// A signing key of an identity provider.
struct Signer {
    id: &'static str,
    algorithm: Algorithm,
    key: EncodingKey,
}

impl Signer {
    fn ec(id: &'static str) -> Self {
        let key = EncodingKey::from_ec_der(
            &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_der(),
        );
        Self { id, algorithm: Algorithm::ES256, key }
    }

    fn rsa(id: &'static str) -> Self {
        /// Size of the PKCS#8 structure around an RSA key.
        const HEADER_SIZE: usize = 26;
        let pkcs8 = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_der();
        Self { id, algorithm: Algorithm::RS256, key: EncodingKey::from_rsa_der(&pkcs8[HEADER_SIZE..]) }
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({"alg": self.algorithm, "kid": self.id}), claims)
    }

    fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let signed = encode(header, claims);
        format!("{signed}.{}", crypto::sign(signed.as_bytes(), &self.key, self.algorithm).unwrap())
    }
}

fn encode(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

fn key_set(signers: &[&Signer]) -> String {
    let keys = signers.iter().map(|signer| {
        let mut jwk = Jwk::from_encoding_key(&signer.key, signer.algorithm).unwrap();
        jwk.common.key_id = Some(signer.id.to_owned());
        jwk
    });
    json!({"keys": keys.collect::<Vec<_>>()}).to_string()
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// Returns valid claims, with `changes` applied. A null removes a claim.
fn claims(changes: &Value) -> Value {
    let mut claims =
        json!({"sub": "alice", "iss": "idp", "aud": "kafka", "iat": now() - 600, "exp": now() + 600});
    let map = claims.as_object_mut().unwrap();
    map.extend(changes.as_object().cloned().unwrap_or_default());
    map.retain(|_, value| !value.is_null());
    claims
}

fn with_jwks(url: &str) -> (Server, u16) {
    let (server, port) = with_sasl("OAUTHBEARER");
    let server = server
        .set(JAAS, &format!("{OAUTHBEARER_MODULE} required;"))
        .set(HANDLER, &format!("{PACKAGE}.OAuthBearerValidatorCallbackHandler"))
        .set("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "100")
        .set("listener.name.client.oauthbearer.sasl.oauthbearer.expected.audience", "other,kafka")
        .set("sasl.oauthbearer.allow.unverified.issuer", "true")
        .set(URL, url);
    (server, port)
}

/// Returns `true` if `token` logs in and a request is served.
fn is_accepted(port: u16, token: &str) -> bool {
    let mut socket = Socket::begin(port, "OAUTHBEARER");
    let response = socket.token(&bearer(token));
    assert_eq!(response.error_code, 0);
    response.auth_bytes.is_empty() && socket.is_served()
}

/// An HTTP server on a thread, which ends with the test process.
struct Provider {
    port: u16,
    keys: Mutex<String>,
    fetch_count: AtomicUsize,
}

impl Provider {
    fn start(keys: String, tls: Option<Arc<ServerConfig>>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let provider = Arc::new(Self { port, keys: keys.into(), fetch_count: 0.into() });
        let shared = Arc::clone(&provider);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                match tls.clone().map(|tls| ServerConnection::new(tls).unwrap()) {
                    Some(tls) => shared.respond(StreamOwned::new(tls, stream)),
                    None => shared.respond(stream),
                }
            }
        });
        provider
    }

    fn respond(&self, mut stream: impl Read + Write) {
        if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
            self.fetch_count.fetch_add(1, Ordering::Relaxed);
            let keys = self.keys.lock().unwrap();
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
            let _ = stream.flush();
        }
    }
}

#[tokio::test]
async fn only_tokens_with_valid_signature_and_claims_are_accepted() {
    let ec = Signer::ec("ec");
    let rsa = Signer::rsa("rsa");
    let valid = claims(&Value::Null);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, key_set(&[&ec, &rsa])).unwrap();
    let (server, port) = with_jwks(&format!("file://{}", file.path().display()));
    let mut server = server.set("sasl.oauthbearer.expected.issuer", "idp");
    server.environment.push(("OTTLA_LOG".into(), "trace".into()));
    server.start().await;

    for (changes, expected) in [
        (json!({"aud": ["x", "kafka"], "scope": ["a", "b"], "nbf": now() + 10}), true),
        (json!({"exp": 99_999_999_999_u64, "padding": "a".repeat(40_000)}), true),
        (json!({"exp": 1e300}), true),
        (json!({"exp": now() - 5}), false),
        (json!({"exp": now() - 100}), false),
        (json!({"exp": null}), false),
        (json!({"iat": null}), false),
        (json!({"iat": now() + 900}), false),
        (json!({"nbf": now() + 300}), false),
        (json!({"iss": "other"}), false),
        (json!({"iss": null}), false),
        (json!({"aud": "x"}), false),
        (json!({"aud": null}), false),
        (json!({"sub": " "}), false),
        (json!({"scope": ["a", "a"]}), false),
    ] {
        assert_eq!(is_accepted(port, &ec.sign(&claims(&changes))), expected, "{changes}");
    }
    assert!(is_accepted(port, &rsa.sign(&valid)));
    assert!(is_accepted(port, &rsa.sign_with(&json!({"alg": "RS256"}), &valid)), "no key id");

    let public = serde_json::to_value(Jwk::from_encoding_key(&rsa.key, rsa.algorithm).unwrap()).unwrap();
    let modulus = URL_SAFE_NO_PAD.decode(public["n"].as_str().unwrap()).unwrap();
    let hmac =
        Signer { id: "rsa", algorithm: Algorithm::HS256, key: EncodingKey::from_secret(&modulus).unwrap() };
    let foreign = Signer::ec("ec");
    for forged in [
        foreign.sign(&valid),
        hmac.sign(&valid),
        ec.sign_with(&json!({"alg": "ES256", "kid": "rsa"}), &valid),
        ec.sign_with(&json!({"alg": "ES256", "crit": ["x"]}), &valid),
        format!("{}.", encode(&json!({"alg": "none", "kid": "ec"}), &valid)),
    ] {
        assert!(!is_accepted(port, &forged), "{forged}");
    }
    let mut socket = Socket::begin(port, "OAUTHBEARER");
    socket.token(&bearer(&foreign.sign(&valid)));
    assert_eq!(socket.token("\x01").error_code, 58);

    fs::write(&file, key_set(&[&foreign])).unwrap();
    assert!(is_accepted(port, &foreign.sign(&valid)) && !is_accepted(port, &ec.sign(&valid)));
    fs::write(&file, "{").unwrap();
    assert!(is_accepted(port, &foreign.sign(&valid)), "the previous keys stay in use");
    assert!(!server.output().contains("eyJ"), "a token was logged");
}

#[tokio::test]
async fn unknown_key_ids_fetch_keys_at_limited_rate() {
    let old = Signer::ec("old");
    let new = Signer::ec("new");
    let valid = claims(&Value::Null);
    let provider = Provider::start(key_set(&[&old]), None);
    let (mut server, port) = with_jwks(&format!("http://127.0.0.1:{}/keys", provider.port));
    server.start().await;
    assert!(server.output().contains("sasl.oauthbearer.expected.issuer is not set"));
    assert!(is_accepted(port, &old.sign(&valid)));

    let start = Instant::now();
    *provider.keys.lock().unwrap() = key_set(&[&new]);
    eventually("the new key is fetched", async || is_accepted(port, &new.sign(&valid)).then_some(())).await;
    for id in 0..50 {
        assert!(!is_accepted(port, &new.sign_with(&json!({"alg": "ES256", "kid": id.to_string()}), &valid)));
    }
    assert!(provider.fetch_count.load(Ordering::Relaxed) as u64 <= 2 + start.elapsed().as_secs() / 10);
}

#[tokio::test]
async fn https_endpoint_needs_trust_and_is_refreshed_periodically() {
    let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = tls.with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap();
    let signer = Signer::ec("key");
    let valid = claims(&Value::Null);
    let provider = Provider::start(key_set(&[&signer]), Some(Arc::new(tls)));
    let url = format!("https://localhost:{}/keys", provider.port);
    check_startup_error(with_jwks(&url).0, &[URL, &url]).await;

    let (server, port) = with_jwks(&url);
    let trust = server.path("trust.pem").display().to_string();
    fs::write(&trust, certified.cert.pem()).unwrap();
    let entry =
        format!("{OAUTHBEARER_MODULE} required ssl.truststore.type=PEM ssl.truststore.location='{trust}';");
    let mut server = server.set(JAAS, &entry).set("sasl.oauthbearer.jwks.endpoint.refresh.ms", "200");
    server.start().await;
    assert!(is_accepted(port, &signer.sign(&valid)));
    *provider.keys.lock().unwrap() = key_set(&[&Signer::ec("key")]);
    eventually("the key is replaced", async || (!is_accepted(port, &signer.sign(&valid))).then_some(()))
        .await;
}

#[tokio::test]
async fn numbers_of_keys_may_be_padded_and_unusable_keys_are_reported() {
    use base64::engine::general_purpose::STANDARD;

    let signers = [Signer::rsa("rsa"), Signer::ec("ec")];
    let valid = claims(&Value::Null);
    let mut set: Value = serde_json::from_str(&key_set(&[&signers[0], &signers[1]])).unwrap();
    for (index, name) in [(0, "n"), (0, "e"), (1, "x")] {
        let digits = URL_SAFE_NO_PAD.decode(set["keys"][index][name].as_str().unwrap()).unwrap();
        set["keys"][index][name] = STANDARD.encode([vec![0], digits].concat()).into();
    }
    set["keys"].as_array_mut().unwrap().push(json!({"kty": "OKP", "crv": "Ed448", "kid": "odd"}));
    let provider = Provider::start(set.to_string(), None);
    let (mut server, port) = with_jwks(&format!("http://127.0.0.1:{}/keys", provider.port));
    server.start().await;
    assert!(signers.iter().all(|signer| is_accepted(port, &signer.sign(&valid))));
    assert!(server.output().contains("tokens of these keys are rejected: odd"));
}

#[tokio::test]
async fn trust_store_and_proxies_of_the_jvm_apply_to_the_endpoint() {
    let certified = rcgen::generate_simple_self_signed(["idp.invalid".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let tls = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap());
    let signer = Signer::ec("key");
    for (scheme, expected) in
        [("http", "GET http://idp.invalid/keys "), ("https", "CONNECT idp.invalid:443 ")]
    {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let tls = Arc::clone(&tls);
        let (mut server, port) = with_jwks(&format!("{scheme}://idp.invalid/keys"));
        let trust = server.path("trust.pem");
        let proxy_port = proxy.local_addr().unwrap().port();
        fs::write(&trust, certified.cert.pem()).unwrap();
        let options = format!(
            "-D{scheme}.proxyHost=localhost -D{scheme}.proxyPort={proxy_port} -Djavax.net.ssl.trustStore={}",
            trust.display()
        );
        server.environment.push(("JAVA_TOOL_OPTIONS".into(), options));
        let provider = Provider { port: 0, keys: key_set(&[&signer]).into(), fetch_count: 0.into() };
        let serving = std::thread::spawn(move || {
            let mut stream = proxy.accept().unwrap().0;
            let mut start = vec![0; expected.len()];
            stream.read_exact(&mut start).unwrap();
            if scheme == "http" {
                provider.respond(stream);
            } else {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
                provider.respond(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream));
            }
            String::from_utf8(start).unwrap()
        });
        server.start().await;
        assert_eq!(serving.join().unwrap(), expected);
        assert!(is_accepted(port, &signer.sign(&claims(&Value::Null))));
    }
}

#[tokio::test]
async fn unsigned_tokens_need_explicit_handler_and_signed_ones_need_key_set() {
    let entry = format!("{OAUTHBEARER_MODULE} required unsecuredValidatorRequiredScope=kafka;");
    let with_handler = |class: &str| {
        let (server, port) = with_sasl("OAUTHBEARER");
        (server.set(JAAS, &entry).set(HANDLER, &format!("{PACKAGE}.{class}")), port)
    };
    check_startup_error(with_sasl("OAUTHBEARER").0.set(JAAS, &entry), &[HANDLER, "any user"]).await;
    let signed = || with_handler("OAuthBearerValidatorCallbackHandler").0;
    let issuer = "sasl.oauthbearer.expected.issuer";
    let audience = "sasl.oauthbearer.expected.audience";
    check_startup_error(signed().set(audience, "kafka"), &[issuer]).await;
    check_startup_error(signed().set(issuer, "idp"), &[audience]).await;
    check_startup_error(signed().set(issuer, "idp").set(audience, "kafka"), &[URL]).await;

    let (mut server, port) = with_handler("internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler");
    server.start().await;
    let unsigned = |scope| format!("{}.", encode(&json!({"alg": "none"}), &claims(&json!({"scope": scope}))));
    assert!(is_accepted(port, &unsigned("kafka")) && server.output().contains("accepts unsigned tokens"));
    let challenge = Socket::begin(port, "OAUTHBEARER").token(&bearer(&unsigned("other"))).auth_bytes;
    assert_eq!(challenge, r#"{"status":"insufficient_scope", "scope":"kafka"}"#);
}
