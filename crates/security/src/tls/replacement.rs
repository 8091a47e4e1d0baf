//! Validation of stores that replace those of a running listener. Source: KIP-226; Kafka `SslFactory`.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::server::ServerTls;
use super::stores::Stores;
use super::trust::{Role, check_validity, parse_certificate};
use super::verifiers::{KeySelector, ServerVerifier};
use super::{TlsConfigError, name, non_blank, policy};
use crate::Configs;

/// Checks that `new` keeps the identity of `old`: ACLs name the node's subject, and clients verify its
/// subject alternative names.
///
/// Errors: a store was added or removed, the number of keys changed, a subject changed without
/// `ssl.allow.dn.changes`, an alternative name was lost without `ssl.allow.san.changes`, or a valid
/// certificate would be replaced by one that has expired or is not valid yet.
pub fn check_replacement(configs: &dyn Configs, old: &Stores, new: &Stores) -> Result<(), TlsConfigError> {
    if old.trust_store.is_some() != new.trust_store.is_some() {
        let reason = "a trust store cannot be added to or removed from a running listener";
        return Err(TlsConfigError::new(&new.trust_store_key, reason));
    }

    let fail = |reason: String| Err(TlsConfigError::new(&new.key_store_key, reason));
    if old.keys.len() != new.keys.len() {
        return fail(format!(
            "the number of keys cannot change from {} to {}",
            old.keys.len(),
            new.keys.len()
        ));
    }

    let allows =
        |key| non_blank(configs, key).is_some_and(|config| config.value.eq_ignore_ascii_case("true"));
    for (old, new) in identities(&old.keys).into_iter().zip(identities(&new.keys)) {
        // An invalid certificate may replace another invalid one, but not a valid one.
        let mut changes = old.invalidities.iter().zip(&new.invalidities);
        if let Some((None, Some(invalidity))) = changes.find(|(old, new)| old.is_none() && new.is_some()) {
            return fail(format!("{invalidity}, and must not replace a valid certificate"));
        }

        if old.subject != new.subject && !allows("ssl.allow.dn.changes") {
            return fail(format!(
                "the subject changes from {} to {}; set ssl.allow.dn.changes=true to allow this",
                old.subject, new.subject
            ));
        }

        if let Some(lost) = old.alternative_names.iter().find(|name| !new.alternative_names.contains(name))
            && !allows("ssl.allow.san.changes")
        {
            return fail(format!(
                "the new certificate lacks the alternative name {lost}; set ssl.allow.san.changes=true to \
                 allow this"
            ));
        }
    }

    Ok(())
}

/// Runs a handshake in memory between a node with the stores `client` and a listener with `server`. Host
/// names are not verified.
///
/// Errors: the handshake failed, so nodes with these stores could not connect to each other.
pub fn check_handshake(
    configs: &dyn Configs,
    client: &Stores,
    server: &Stores,
) -> Result<(), TlsConfigError> {
    let verifier = ServerVerifier { trust_store: client.trust(), checks_host_name: false, host: None };
    let client_config = policy::config_builder(configs, Role::Client, ClientConfig::builder_with_provider)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(KeySelector::new(&client.keys));

    let result = handshake(Arc::new(client_config), ServerTls::new(configs, server)?.config(), "node");
    result.map(drop).map_err(|error| {
        let reason = format!(
            "nodes could not connect to each other ({error}); the trust store ({}) must trust this key \
             store's certificate, for servers and, with ssl.client.auth, for clients",
            server.trust_store_key
        );
        TlsConfigError::new(&server.key_store_key, reason)
    })
}

/// Runs a handshake in memory, and returns the server's side of the connection.
pub(super) fn handshake(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    host: &str,
) -> io::Result<Connection> {
    let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut client = Connection::from(ClientConnection::new(client, host).map_err(io::Error::other)?);
    let mut server = Connection::from(ServerConnection::new(server).map_err(io::Error::other)?);

    while client.wants_write() || server.wants_write() {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    if server.is_handshaking() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(server) }
}

fn transfer(sender: &mut Connection, receiver: &mut Connection) -> io::Result<()> {
    let mut bytes = Vec::new();
    while sender.wants_write() {
        sender.write_tls(&mut bytes)?;
    }

    let mut unread = &bytes[..];
    while !unread.is_empty() && receiver.read_tls(&mut unread)? > 0 {
        receiver.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(())
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    subject: String,
    alternative_names: Vec<String>,
    /// The reasons that the leaf and its issuer are not valid now.
    invalidities: [Option<String>; 2],
}

/// Returns the identities of a key store's entries, sorted, because a store has no order.
fn identities(keys: &[Arc<CertifiedKey>]) -> Vec<Identity> {
    let identity = |key: &Arc<CertifiedKey>| {
        let leaf = parse_certificate(&key.cert[0]).expect("the leaf was parsed when the store was loaded");
        let names = leaf.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|extension| &extension.value.general_names);
        Identity {
            subject: name::rfc2253(leaf.subject().as_raw()).unwrap_or_default(),
            alternative_names: names.map(ToString::to_string).collect(),
            invalidities: invalidities(key),
        }
    };

    let mut identities: Vec<_> = keys.iter().map(identity).collect();
    identities.sort();
    identities
}

/// Describes the leaf, and its issuer, if they are not valid now. The rest of a chain often has an expired
/// cross-certificate that peers skip, and they ignore the dates of a root.
fn invalidities(key: &CertifiedKey) -> [Option<String>; 2] {
    let chain: Vec<_> = key.cert.iter().filter_map(|der| parse_certificate(der).ok()).collect();
    let issuers = chain[1..]
        .iter()
        .filter(|issuer| issuer.subject() == chain[0].issuer() && issuer.subject() != issuer.issuer());

    // A chain may have several versions of the issuer, of which one valid version suffices.
    [vec![&chain[0]], issuers.collect()].map(|versions| {
        if versions.iter().any(|version| check_validity(version, UnixTime::now()).is_ok()) {
            return None;
        }

        let invalid = versions.first()?;
        let subject = name::rfc2253(invalid.subject().as_raw())?;
        let validity = invalid.validity();
        Some(format!(
            "the certificate {subject} is valid only from {} to {}",
            validity.not_before, validity.not_after
        ))
    })
}
