//! Loading of the key store and the trust store that the `ssl.*` configs name.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

use super::signature::{PublicKey, signing_key};
use super::store_format::{KeyEntry, Passwords, StoreContents, StoreError};
use super::trust::{TrustStore, parse_certificate};
use super::{TlsConfigError, non_blank, pem};
use crate::{Config, Configs, jvm};

/// The key with which a listener checks the trusted CA of each client, and needs a trust store for clients.
pub const STRICT_TRUST: &str = "ottla.ssl.strict.trust.enable";

/// The files of a key store that is a directory, as Kubernetes mounts a TLS secret: the key and its chain.
const KEY_DIRECTORY_FILES: [&str; 2] = ["tls.key", "tls.crt"];

/// Maximum size of a store file in bytes. A bundle of all public roots has about 200 KiB.
const FILE_SIZE_MAX: u64 = 16 << 20;

/// The bundles of public roots on Debian, Red Hat, SUSE, and Alpine and macOS.
const SYSTEM_ROOT_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The loaded key store and trust store of a client or a listener.
#[derive(Clone)]
pub struct Stores {
    /// The entries of the key store. Empty if none is configured.
    pub(super) keys: Vec<Arc<CertifiedKey>>,
    /// The config that names the key store, for error messages.
    pub(super) key_store_key: String,
    /// `None` stands for the public roots of the operating system.
    pub(super) trust_store: Option<Arc<TrustStore>>,
    pub(super) trust_store_key: String,
}

impl Stores {
    /// Reads the stores. This blocks, and deriving keys from passwords takes up to a second.
    ///
    /// Errors: a store is unreadable, empty or has another password, or the configs contradict each other.
    pub fn load(configs: &dyn Configs) -> Result<Self, TlsConfigError> {
        let (key_store_key, keys) = load_key_store(configs)?;
        let (trust_store_key, mut trust_store) = load_trust_store(configs)?;
        if let Some(trust_store) = &mut trust_store {
            trust_store.is_strict = is_strict(configs);
        }
        Ok(Self { keys, key_store_key, trust_store: trust_store.map(Arc::new), trust_store_key })
    }

    /// Returns `false` if the public roots of the operating system are trusted instead.
    #[must_use]
    pub fn has_trust_store(&self) -> bool {
        self.trust_store.is_some()
    }

    /// Returns the configured trust store, or else the public roots of the operating system.
    pub(super) fn trust(&self) -> Arc<TrustStore> {
        static SYSTEM_ROOTS: OnceLock<Arc<TrustStore>> = OnceLock::new();
        Arc::clone(self.trust_store.as_ref().unwrap_or_else(|| SYSTEM_ROOTS.get_or_init(load_system_roots)))
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").field("key_count", &self.keys.len()).finish_non_exhaustive()
    }
}

/// Returns the value of [`STRICT_TRUST`].
pub(super) fn is_strict(configs: &dyn Configs) -> bool {
    configs.get(STRICT_TRUST).is_some_and(|config| config.value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the paths of the files that [`Stores::load`] reads for `configs`.
#[must_use]
pub fn store_files(configs: &dyn Configs) -> Vec<PathBuf> {
    let key_store =
        non_blank(configs, "ssl.keystore.location").into_iter().flat_map(|location| key_files(&location));
    key_store
        .chain(non_blank(configs, "ssl.truststore.location").map(|location| location.value.into()))
        .collect()
}

fn key_files(location: &Config) -> Vec<PathBuf> {
    let path = Path::new(&location.value);
    if path.is_dir() { KEY_DIRECTORY_FILES.map(|name| path.join(name)).into() } else { vec![path.into()] }
}

/// Returns the bytes of a key store. Those of a directory are the PEM text of both its files.
fn read_key_store(location: &Config) -> Result<Zeroizing<Vec<u8>>, TlsConfigError> {
    let read = |path: PathBuf| {
        let fail = |error| format!("failed to load {}: {error}", path.display());
        read_file(&path).map_err(|error| TlsConfigError::new(&location.key, fail(error)))
    };
    let mut files = key_files(location).into_iter().map(read).collect::<Result<Vec<_>, _>>()?;

    // Each file of a directory may have its own encoding.
    if let [key, chain] = &files[..] {
        let text = [pem::text(key).as_str(), pem::text(chain).as_str()].join("\n");
        return Ok(Zeroizing::new(text.into_bytes()));
    }
    Ok(files.remove(0))
}

/// Loads the keys from `ssl.keystore.location`, or from the PEM text of `ssl.keystore.key` and its chain.
/// Returns them with the name of the config that gave them. Without these configs there is no key.
fn load_key_store(configs: &dyn Configs) -> Result<(String, Vec<Arc<CertifiedKey>>), TlsConfigError> {
    check_type(configs, "ssl.keystore.type")?;

    let store_password = non_blank(configs, "ssl.keystore.password");
    let key_password = non_blank(configs, "ssl.key.password");
    let passwords = Passwords { store: value(store_password.as_ref()), key: value(key_password.as_ref()) };

    let location = non_blank(configs, "ssl.keystore.location");
    let inline =
        (non_blank(configs, "ssl.keystore.key"), non_blank(configs, "ssl.keystore.certificate.chain"));

    match (location, inline) {
        (Some(location), (None, None)) => {
            let fail = |error| file_error(&location, &error);
            let contents =
                StoreContents::parse_key_store(&read_key_store(&location)?, passwords).map_err(fail)?;
            if contents.keys.is_empty() {
                return Err(fail(StoreError::invalid("the key store contains no private key")));
            }
            let keys =
                contents.keys.into_iter().map(certified_key).collect::<Result<_, _>>().map_err(fail)?;
            Ok((location.key, keys))
        }
        (Some(location), (Some(inline), _) | (_, Some(inline))) => Err(conflict(&location, &inline)),
        (None, (Some(key), Some(chain))) => {
            if let Some(password) = &store_password {
                return Err(conflict(password, &key));
            }
            let entry = KeyEntry {
                key: pem::private_key(&key.value, passwords.key).map_err(|error| text_error(&key, &error))?,
                chain: pem::certificates(&chain.value).map_err(|error| text_error(&chain, &error))?,
            };
            let certified = certified_key(entry).map_err(|error| text_error(&key, &error))?;
            Ok((key.key, vec![certified]))
        }
        (None, (Some(key), None)) => Err(missing(&key, "ssl.keystore.certificate.chain")),
        (None, (None, Some(chain))) => Err(missing(&chain, "ssl.keystore.key")),
        (None, (None, None)) => match &store_password {
            Some(password) => Err(missing(password, "ssl.keystore.location")),
            None => Ok(("ssl.keystore.location".to_owned(), Vec::new())),
        },
    }
}

/// Loads the trust store from `ssl.truststore.location`, or from the PEM text of
/// `ssl.truststore.certificates`. Returns it with the name of the config that gave it. `None` stands for the
/// public roots of the operating system.
fn load_trust_store(configs: &dyn Configs) -> Result<(String, Option<TrustStore>), TlsConfigError> {
    check_type(configs, "ssl.truststore.type")?;

    let [location, inline, password] =
        ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.truststore.password"]
            .map(|key| non_blank(configs, key));

    // The JVM properties apply only if none of the three configs is set.
    let (location, password) = match (location, &inline, password) {
        (None, None, None) => jvm::trust_store(jvm::of_process()),
        (location, _, password) => (location, password),
    };

    match (location, inline, &password) {
        (Some(location), None, _) => {
            let trust_store = StoreContents::parse_trust_store(&read(&location)?, value(password.as_ref()))
                .and_then(|contents| TrustStore::new(contents.trusted))
                .map_err(|error| file_error(&location, &error))?;
            Ok((location.key, Some(trust_store)))
        }
        (Some(location), Some(inline), _) => Err(conflict(&location, &inline)),
        (None, Some(inline), None) => {
            let trust_store = pem::certificates(&inline.value)
                .and_then(TrustStore::new)
                .map_err(|error| text_error(&inline, &error))?;
            Ok((inline.key, Some(trust_store)))
        }
        (None, Some(inline), Some(password)) => Err(conflict(password, &inline)),
        (None, None, Some(password)) => Err(missing(password, "ssl.truststore.location")),
        (None, None, None) => Ok(("ssl.truststore.location".to_owned(), None)),
    }
}

/// Loads the first bundle that exists. Without one nothing is trusted.
fn load_system_roots() -> Arc<TrustStore> {
    let from_environment = std::env::var("SSL_CERT_FILE").ok();
    let mut paths = from_environment.as_deref().into_iter().chain(SYSTEM_ROOT_FILES);
    let roots = paths.find_map(|path| {
        let bytes = read_file(Path::new(path)).ok()?;
        TrustStore::new(StoreContents::parse_trust_store(&bytes, None).ok()?.trusted).ok()
    });
    Arc::new(roots.unwrap_or_default())
}

/// Prepares `entry` for signing. rustls's own comparison of key and certificate rejects X.509 version 1.
fn certified_key(entry: KeyEntry) -> Result<Arc<CertifiedKey>, StoreError> {
    let key = signing_key(&entry.key).ok_or_else(|| {
        StoreError::invalid(
            "the private key is not supported; use RSA with 2048 to 8192 bits, ECDSA on P-256, P-384 or \
             P-521, or Ed25519",
        )
    })?;

    let leaf = entry.chain.first().and_then(|leaf| parse_certificate(leaf).ok());
    let leaf = leaf.ok_or_else(|| StoreError::invalid("the private key has no valid certificate"))?;
    if !PublicKey::parse(leaf.public_key().raw).is_ok_and(|public_key| public_key.belongs_to(&*key)) {
        return Err(StoreError::invalid(
            "the private key does not match the first certificate; the chain must start with the leaf",
        ));
    }

    Ok(Arc::new(CertifiedKey::new(entry.chain, key)))
}

/// Rejects store types that are not files, such as PKCS11. Among the others the content decides.
fn check_type(configs: &dyn Configs, key: &str) -> Result<(), TlsConfigError> {
    match non_blank(configs, key) {
        Some(config) if !["JKS", "PKCS12", "PEM"].contains(&config.value.to_uppercase().as_str()) => {
            let reason = format!("store type {} is not supported; use JKS, PKCS12 or PEM", config.value);
            Err(TlsConfigError::new(&config.key, reason))
        }
        _ => Ok(()),
    }
}

fn read(location: &Config) -> Result<Zeroizing<Vec<u8>>, TlsConfigError> {
    read_file(Path::new(&location.value)).map_err(|error| file_error(location, &error))
}

fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    // Opening a pipe blocks, and a device may never end.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > FILE_SIZE_MAX {
        return Err(io::Error::other("not a regular file of at most 16 MiB"));
    }

    let mut bytes = Zeroizing::new(Vec::with_capacity(metadata.len() as usize));
    File::open(path)?.take(FILE_SIZE_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn value(config: Option<&Config>) -> Option<&str> {
    config.map(|config| config.value.as_str())
}

fn file_error(location: &Config, error: &dyn fmt::Display) -> TlsConfigError {
    TlsConfigError::new(&location.key, format!("failed to load {}: {error}", location.value))
}

fn text_error(config: &Config, error: &StoreError) -> TlsConfigError {
    TlsConfigError::new(&config.key, error.to_string())
}

fn conflict(config: &Config, other: &Config) -> TlsConfigError {
    TlsConfigError::new(&config.key, format!("cannot be combined with {}; remove one of them", other.key))
}

fn missing(config: &Config, needed: &str) -> TlsConfigError {
    TlsConfigError::new(&config.key, format!("{needed} must also be set"))
}
