//! The public keys of an identity provider (a JSON Web Key Set), from a file or an HTTP endpoint.
//!
//! A login never waits for the endpoint: a thread fetches the keys periodically, and after a token with an
//! unknown key id. Source: RFC 7517; Kafka `RefreshingHttpsJwks`, `JwksFileVerificationKeyResolver`.

mod key;

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use anyhow::{Context, bail, ensure};
use ottla_security::http::Endpoint;
use ottla_security::text_file;
use ottla_security::{Config, Configs, json};
use serde_json::Value;

use self::key::PublicKey;
use super::jaas::JaasEntry;
use super::{SaslConfigs, list};

/// Maximum number of JSON values in a key set.
const VALUE_COUNT_MAX: usize = 10_000;

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
/// Minimum time between two fetches for unknown key ids. It applies to all ids together, because any client
/// can invent them.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(10);
/// Lower bound of `sasl.oauthbearer.jwks.endpoint.refresh.ms`.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A key set that keeps itself up to date. If an update fails, the previous keys stay in use.
pub(super) struct Jwks {
    keys: Arc<RwLock<Vec<Key>>>,
    source: Source,
}

enum Source {
    File {
        path: PathBuf,
        modified: Mutex<Option<SystemTime>>,
    },
    /// The channel that requests a fetch. Dropping it ends the thread.
    Http(SyncSender<()>),
}

struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the set names one.
    algorithm: Option<String>,
    /// `None` if the type of the key is not supported, or its numbers are malformed.
    key: Option<PublicKey>,
}

impl Jwks {
    /// Loads the keys from `sasl.oauthbearer.jwks.endpoint.url`. Errors: it is not set, or has no usable key.
    pub(super) fn load(configs: &SaslConfigs<'_>, entry: &JaasEntry) -> anyhow::Result<Self> {
        let Some(Config { key, value: url }) = configs.get(URL) else {
            bail!("{URL} is not set, so tokens cannot be verified. Set it to the identity provider's JWKS");
        };

        // As in Kafka, the JVM property can restrict the URLs.
        if let Some(allowed) = configs.jvm.get(ALLOWED_URLS) {
            ensure!(
                list(allowed).any(|allowed_url| allowed_url == url),
                "{key} is not listed in -D{ALLOWED_URLS} of KAFKA_OPTS"
            );
        }

        let loaded = match url.strip_prefix("file:") {
            Some(path) => Self::from_file(path.strip_prefix("//").unwrap_or(path).into()),
            None => Self::from_endpoint(&url, configs, entry),
        };
        loaded.with_context(|| format!("cannot load the keys from {url} ({key})"))
    }

    fn from_file(path: PathBuf) -> anyhow::Result<Self> {
        let modified = Mutex::new(modified_at(&path));
        Ok(Self { keys: Arc::new(read(&path)?.into()), source: Source::File { path, modified } })
    }

    fn from_endpoint(url: &str, configs: &SaslConfigs<'_>, entry: &JaasEntry) -> anyhow::Result<Self> {
        let millis = |key| configs.parse(key).map(Duration::from_millis);
        let fetcher = Fetcher {
            endpoint: Endpoint::new(url, &entry.module.options)?,
            refresh_interval: millis("sasl.oauthbearer.jwks.endpoint.refresh.ms")?.max(REFRESH_INTERVAL_MIN),
            backoff: millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms")?,
            backoff_max: millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms")?,
        };

        let keys = Arc::new(RwLock::new(fetcher.fetch()?));
        let (to_fetcher, requests) = mpsc::sync_channel(1);
        let shared = Arc::clone(&keys);
        thread::Builder::new().name("jwks".to_owned()).spawn(move || fetcher.run(&shared, &requests))?;
        Ok(Self { keys, source: Source::Http(to_fetcher) })
    }

    /// Verifies `signature` of the text `signed`. A token without a key id may match any key.
    ///
    /// Errors: the reason for the log. Only public keys are loaded, and a key is used only with algorithms
    /// of its own type, so a token cannot choose `none` or an HMAC.
    pub(super) fn verify(
        &self,
        algorithm_name: &str,
        key_id: Option<&str>,
        signed: &str,
        signature: &str,
    ) -> Result<(), &'static str> {
        if !key::ALGORITHMS.contains(&algorithm_name) {
            return Err("unsupported signature algorithm");
        }

        self.maybe_reload_file();
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let named = keys.iter().filter(|key| key_id.is_none() || key.id.as_deref() == key_id);

        // The provider may have rotated its keys. This login fails, but a later one can use the new keys.
        if named.clone().next().is_none() {
            if let Source::Http(to_fetcher) = &self.source {
                // A full channel means that a fetch is already pending.
                let _ = to_fetcher.try_send(());
            }
            return Err("unknown key id");
        }

        let suitable = named.filter(|key| key.algorithm.as_deref().is_none_or(|only| only == algorithm_name));
        let mut public_keys = suitable.filter_map(|key| key.key.as_ref());
        let is_valid = public_keys.any(|public_key| public_key.verifies(algorithm_name, signed, signature));
        if is_valid { Ok(()) } else { Err("invalid signature") }
    }

    /// Returns the key of the config and a description, if the set has keys that cannot be used.
    pub(super) fn skipped_keys(&self) -> Option<(String, String)> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let skipped =
            keys.iter().filter(|key| key.key.is_none()).map(|key| key.id.as_deref().unwrap_or("no id"));
        let ids = skipped.collect::<Vec<_>>().join(", ");

        let reason = format!(
            "tokens of these keys are rejected: {ids}. The supported algorithms are {}",
            key::ALGORITHMS.join(", ")
        );
        if ids.is_empty() { None } else { Some((URL.to_owned(), reason)) }
    }

    /// Reads the file again if its modification time has changed. An invalid file is not read again until it
    /// changes.
    fn maybe_reload_file(&self) {
        let Source::File { path, modified } = &self.source else { return };
        let mut modified = modified.lock().unwrap_or_else(PoisonError::into_inner);
        let current = modified_at(path);
        if *modified != current {
            *modified = current;
            update(&self.keys, read(path).with_context(|| path.display().to_string()));
        }
    }
}

/// The thread that keeps the keys of an HTTP endpoint up to date.
struct Fetcher {
    endpoint: Endpoint,
    refresh_interval: Duration,
    backoff: Duration,
    /// Maximum total time between the attempts of one fetch.
    backoff_max: Duration,
}

impl Fetcher {
    fn run(&self, keys: &RwLock<Vec<Key>>, requests: &Receiver<()>) {
        loop {
            let request = requests.recv_timeout(self.refresh_interval);
            if request == Err(RecvTimeoutError::Disconnected) {
                return;
            }

            update(keys, self.fetch());

            // Any client can request a fetch with an unknown key id, so the requests are paced.
            if request.is_ok() {
                thread::sleep(UNKNOWN_KEY_INTERVAL.min(self.refresh_interval));
            }
        }
    }

    /// Fetches the keys, with exponential backoff between attempts.
    fn fetch(&self) -> anyhow::Result<Vec<Key>> {
        let mut backoff = self.backoff;
        let mut remaining = self.backoff_max;
        loop {
            match self.endpoint.get() {
                Ok(body) => return parse(&body),
                Err(error) if backoff.is_zero() || backoff > remaining => return Err(error.into()),
                Err(_) => thread::sleep(backoff),
            }
            remaining -= backoff;
            backoff = backoff.saturating_mul(2);
        }
    }
}

fn update(keys: &RwLock<Vec<Key>>, loaded: anyhow::Result<Vec<Key>>) {
    match loaded {
        Ok(loaded) => *keys.write().unwrap_or_else(PoisonError::into_inner) = loaded,
        Err(error) => {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to refresh the JWKS; keeping the previous keys"
            );
        }
    }
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

fn read(path: &Path) -> anyhow::Result<Vec<Key>> {
    parse(text_file::read(path)?.as_bytes())
}

/// Parses a key set. Keys for encryption are skipped.
fn parse(json: &[u8]) -> anyhow::Result<Vec<Key>> {
    let set = json::parse(json, VALUE_COUNT_MAX).context("the key set is not JSON")?;
    let for_signatures = |jwk: &Value| {
        let text = |name| jwk.get(name).and_then(Value::as_str).map(str::to_owned);
        let key = Key { id: text("kid"), algorithm: text("alg"), key: PublicKey::parse(jwk) };
        text("use").is_none_or(|usage| usage == "sig").then_some(key)
    };

    let keys: Vec<_> = set["keys"].as_array().into_iter().flatten().filter_map(for_signatures).collect();
    ensure!(keys.iter().any(|key| key.key.is_some()), "the key set has no public key for signatures");
    Ok(keys)
}
