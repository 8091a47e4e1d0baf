//! The import of client quotas, SCRAM credentials and delegation tokens.

use std::net::IpAddr;

use ottla_metadata::image::{ScramCredential, ScramMechanism};
use ottla_protocol::messages::client_quota_record::{ClientQuotaRecord, EntityData};
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;

use super::{Importer, STRING_SIZE_MAX};
use crate::znodes::{self, ConfigZnode, SCRAM_MECHANISMS, TokenZnode, paths};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
const CLIENT_QUOTAS: [&str; 4] =
    ["consumer_byte_rate", "controller_mutation_rate", "producer_byte_rate", "request_percentage"];
const IP_QUOTA: &str = "connection_creation_rate";

impl Importer<'_> {
    pub(super) fn import_quotas_and_credentials(&mut self) {
        let tree = self.tree;
        let roots =
            [(paths::USER_CONFIGS, USER), (paths::CLIENT_CONFIGS, CLIENT_ID), (paths::IP_CONFIGS, IP)];
        for (root, entity_type) in roots {
            for (name, _) in tree.children(root) {
                let path = format!("{root}/{name}");
                self.import_entity(&path, &[(entity_type, name)]);

                if entity_type != USER {
                    continue;
                }
                let clients = format!("{path}/clients");
                for (client, _) in tree.children(&clients) {
                    self.import_entity(&format!("{clients}/{client}"), &[(USER, name), (CLIENT_ID, client)]);
                }
            }
        }
    }

    /// Imports the configs of the entity whose types and sanitized names are `components`.
    fn import_entity(&mut self, path: &str, components: &[(&str, &str)]) {
        let Some(ConfigZnode { config }) = self.read(path) else { return };
        // Kafka keeps the znode when its last value is deleted.
        if config.is_empty() {
            return;
        }

        let entity = match entity(components) {
            Ok(entity) => entity,
            Err(reason) => return self.block(path, reason),
        };

        // Only a named user without a client id can have credentials.
        let is_ip = matches!(&entity[..], [only] if only.entity_type == IP);
        let user = match &entity[..] {
            [only] if only.entity_type == USER => only.entity_name.as_ref(),
            _ => None,
        };
        let quota_keys: &[&str] = if is_ip { &[IP_QUOTA] } else { &CLIENT_QUOTAS };

        for (key, text) in config {
            let mechanism = SCRAM_MECHANISMS.iter().find(|(name, _)| *name == key);
            if let Some(((_, mechanism), user)) = mechanism.zip(user) {
                match credential_record(user, *mechanism, &text) {
                    Ok(record) => self.push(record),
                    Err(reason) => self.block(path, reason),
                }
            } else if quota_keys.contains(&key.as_str()) {
                // A rate of 0 connections blocks an address. For the other quotas, 0 has no defined meaning.
                let is_valid = |value: &f64| value.is_finite() && (*value > 0.0 || is_ip && *value == 0.0);
                match text.trim().parse().ok().filter(is_valid) {
                    Some(value) => {
                        self.push(ClientQuotaRecord { entity: entity.clone(), key, value, remove: false })
                    }
                    None => self.block(
                        path,
                        format!("{key} is not a positive number: correct it with kafka-configs.sh"),
                    ),
                }
            } else {
                self.warn(path, format!("{key} is not imported: Kafka ignores it in this znode too"));
            }
        }
    }

    /// Imports the delegation tokens. The znodes have no HMAC: every node derives it from the token id and
    /// the secret key, as Kafka does.
    pub(super) fn import_tokens(&mut self) {
        let mut has_tokens = false;
        for (name, _) in self.tree.children(paths::TOKENS) {
            let path = paths::token(name);
            let Some(znode) = self.read::<TokenZnode>(&path) else { continue };
            let token = match znode.to_token() {
                Ok(token) => token,
                Err(error) => {
                    self.block(&path, error.to_string());
                    continue;
                }
            };

            let is_principal = |text: &String| text.contains(':') && text.len() <= STRING_SIZE_MAX;
            if znode.token_id != name || name.len() > STRING_SIZE_MAX || !token.principals().all(is_principal)
            {
                self.block(&path, "the token has an invalid id or principal: delete the znode");
                continue;
            }
            has_tokens = true;
            self.push(token.record(name));
        }

        let is_set = |key: &&str| self.node.config.get(key).is_some_and(|secret| !secret.trim().is_empty());
        let has_secret = ["delegation.token.secret.key", "delegation.token.master.key"].iter().any(is_set);
        if has_tokens && self.node.id.is_some() && !has_secret {
            let reason =
                "the delegation tokens cannot be used, because delegation.token.secret.key is not set";
            self.warn(paths::TOKENS, reason);
        }
    }
}

/// Decodes the names of an entity (KAFKA-16222). A default entity has a null name (KAFKA-16411).
fn entity(components: &[(&str, &str)]) -> Result<Vec<EntityData>, String> {
    let component = |(entity_type, sanitized): &(&str, &str)| {
        let entity_name = znodes::entity_name(sanitized).map_err(|error| error.to_string())?;
        match &entity_name {
            Some(name) if name.len() > STRING_SIZE_MAX => {
                Err(format!("the name exceeds {STRING_SIZE_MAX} bytes: delete the znode"))
            }
            Some(name) if *entity_type == IP && name.parse::<IpAddr>().is_err() => {
                Err("Ottla does not resolve host names in quotas: set the quota for the IP address"
                    .to_owned())
            }
            _ => Ok(EntityData { entity_type: (*entity_type).to_owned(), entity_name }),
        }
    };
    components.iter().map(component).collect()
}

fn credential_record(
    user: &str,
    mechanism: ScramMechanism,
    text: &str,
) -> Result<UserScramCredentialRecord, String> {
    let ScramCredential { salt, stored_key, server_key, iterations } =
        znodes::decode_scram_credential(text).map_err(|error| error.to_string())?;
    let key_size = if mechanism == ScramMechanism::SHA_256 { 32 } else { 64 };
    if stored_key.len() != key_size || server_key.len() != key_size {
        return Err("the keys of a SCRAM credential have the wrong size: set the password again".into());
    }
    let name = user.to_owned();
    let mechanism = mechanism.0;
    Ok(UserScramCredentialRecord { name, mechanism, salt, stored_key, server_key, iterations })
}
