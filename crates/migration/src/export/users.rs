//! The export of client quotas, SCRAM credentials and delegation tokens.

use std::collections::BTreeMap;

use ottla_metadata::image::{ClientQuotaEntity, MetadataImage};
use ottla_protocol::collect::CollectTree;

use super::configs::{put_if_changed, stored};
use super::draft::is_znode_name;
use super::{Draft, KafkaVersion, Target};
use crate::znodes::{
    ConfigZnode, SCRAM_MECHANISMS, TokenZnode, encode_scram_credential, entity_name, entity_znode_name, paths,
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";
const ROOTS: [(&str, &str); 3] =
    [(USER, paths::USER_CONFIGS), (CLIENT_ID, paths::CLIENT_CONFIGS), (IP, paths::IP_CONFIGS)];

/// The quota keys, each with the first release that has it.
const QUOTAS: [(&str, KafkaVersion); 5] = [
    ("consumer_byte_rate", KafkaVersion(2, 4)),
    ("producer_byte_rate", KafkaVersion(2, 4)),
    ("request_percentage", KafkaVersion(2, 4)),
    ("controller_mutation_rate", KafkaVersion(2, 7)),
    ("connection_creation_rate", KafkaVersion(2, 8)),
];
/// The first release in which a token's requester can differ from its owner (KIP-373).
const TOKEN_REQUESTER_SINCE: KafkaVersion = KafkaVersion(3, 3);

pub(super) fn export_quotas_and_credentials(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    // Start from the stored configs of every entity, without its quotas and credentials. Those that the image
    // still has are added again below.
    let existing = entities(draft);
    let mut configs = BTreeMap::new();
    for (_, path) in &existing {
        let mut config = stored(draft, path);
        let exported = QUOTAS.iter().map(|(key, _)| key).chain(SCRAM_MECHANISMS.iter().map(|(key, _)| key));
        for key in exported {
            config.remove(*key);
        }
        configs.insert(path.clone(), config);
    }

    // The release may be newer than it appears to be. It knows at least the keys that it has written.
    let keys_in_use = existing.iter().flat_map(|(_, path)| stored(draft, path).into_keys()).collect_set();

    // A name can be encoded in several ways, so an entity keeps the znode that it has.
    let existing = existing.into_iter().collect_map();
    let path_of = |draft: &mut Draft, entity: &ClientQuotaEntity| {
        let path = existing.get(entity).cloned().or_else(|| new_path(entity));
        if path.is_none() {
            let reason = "its quotas and credentials are lost, because the name is not valid for a znode";
            draft.warn(format!("{:?}", entity.entries), reason);
        }
        path
    };

    for (entity, quotas) in image.client_quotas.iter() {
        let Some(path) = path_of(draft, entity) else { continue };
        let before = stored(draft, &path);
        for (key, value) in quotas {
            let since = QUOTAS.iter().find(|(name, _)| *name == &**key).map(|(_, since)| *since);
            if let Some(reason) = since.and_then(|since| target.version.lacks(since))
                && !keys_in_use.contains(&**key)
            {
                draft.warn(&path, format!("{key} is left out: {reason}"));
                continue;
            }

            // An unchanged value keeps its text, such as `1.0E7`, so that the znode is not written.
            let unchanged = before.get(&**key).filter(|text| text.trim().parse() == Ok(*value));
            let text = unchanged.cloned().unwrap_or_else(|| quota_text(*value));
            configs.entry(path.clone()).or_default().insert(key.to_string(), text);
        }
    }

    for ((mechanism, user), credential) in &image.scram.credentials {
        let entity = ClientQuotaEntity { entries: [(USER.to_owned(), Some(user.to_string()))].into() };
        let key = SCRAM_MECHANISMS.iter().find(|(_, known)| known == mechanism);
        if let Some((path, (key, _))) = path_of(draft, &entity).zip(key) {
            configs.entry(path).or_default().insert((*key).to_owned(), encode_scram_credential(credential));
        }
    }

    for (path, config) in configs {
        // Kafka reads the parent of `USER/clients/ID` as that user's configs, so it must have valid content.
        let user = path.strip_prefix(paths::USER_CONFIGS).and_then(|rest| rest[1..].split_once('/'));
        let user = user.map(|(name, _)| format!("{}/{name}", paths::USER_CONFIGS));
        if let Some(user) = user.filter(|user| draft.tree.get(user).is_none()) {
            draft.put(&user, &ConfigZnode::default());
        }
        put_if_changed(draft, &path, config);
    }
}

pub(super) fn export_tokens(draft: &mut Draft, image: &MetadataImage, target: Target<'_>) {
    let tokens = &image.delegation_tokens.by_id;
    for id in draft.names(paths::TOKENS).iter().filter(|id| !tokens.contains_key(id.as_str())) {
        draft.remove(&paths::token(id));
    }

    for (id, token) in tokens {
        let path = paths::token(id);
        let mut znode = TokenZnode::of(id, token);
        if draft.read::<TokenZnode>(&path).is_some_and(|old| old.to_token().as_ref() == Ok(&**token)) {
            continue;
        }

        if let Some(reason) = target.version.lacks(TOKEN_REQUESTER_SINCE)
            && znode.token_requester.take().is_some()
        {
            draft.warn(&path, format!("the token's requester is left out: {reason}"));
        }
        draft.put(&path, &znode);
    }
}

/// Returns the entities that have a znode, each with its path.
fn entities(draft: &Draft) -> Vec<(ClientQuotaEntity, String)> {
    let mut found = Vec::new();
    let mut add = |path: String, components: &[(&str, &str)]| {
        let entries =
            components.iter().map(|(kind, name)| Some(((*kind).to_owned(), entity_name(name).ok()?)));
        found.extend(entries.collect::<Option<_>>().map(|entries| (ClientQuotaEntity { entries }, path)));
    };

    for (kind, root) in ROOTS {
        for (name, _) in draft.tree.children(root) {
            add(format!("{root}/{name}"), &[(kind, name)]);
            let clients = format!("{root}/{name}/clients");
            if kind != USER {
                continue;
            }
            for (client, _) in draft.tree.children(&clients) {
                add(format!("{clients}/{client}"), &[(USER, name), (CLIENT_ID, client)]);
            }
        }
    }
    found
}

/// Returns the path for an entity, or `None` if ZooKeeper would reject it.
fn new_path(entity: &ClientQuotaEntity) -> Option<String> {
    let mut path = String::new();
    for (kind, root) in ROOTS {
        let name = match entity.entries.get(kind) {
            None => continue,
            // Kafka resolves the name of the znode without decoding it, and fails on an encoded IPv6 address.
            Some(Some(address)) if kind == IP => address.clone(),
            Some(name) => entity_znode_name(name.as_deref()),
        };
        if !is_znode_name(&name) {
            return None;
        }
        path = if path.is_empty() { format!("{root}/{name}") } else { format!("{path}/clients/{name}") };
    }
    Some(path).filter(|path| !path.is_empty())
}

/// Formats a whole number as a Java `long`, which is the type of a byte rate.
fn quota_text(value: f64) -> String {
    if value.fract() == 0.0 { (value as i64).to_string() } else { value.to_string() }
}
