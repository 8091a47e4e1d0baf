//! Fuzz targets for key stores and principal mapping rules.

use ottla_protocol::fuzzing::{Random, Target};
use ottla_security::tls::{Passwords, PrincipalMappingRules, StoreContents};

/// All targets of this module.
pub const TARGETS: &[Target] = &[
    Target { name: "key_stores", run: key_store, seed: key_store_seed, memory_max: key_store_memory },
    Target { name: "mapping_rules", run: mapping_rules, seed: rules_seed, memory_max: rules_memory },
];

const STORES: [&[u8]; 5] = [
    include_bytes!("../../crates/security/tests/fixtures/tls/alice.pem"),
    include_bytes!("../../crates/security/tests/fixtures/tls/broker.jks"),
    include_bytes!("../../crates/security/tests/fixtures/tls/trust.jks"),
    include_bytes!("../../crates/security/tests/fixtures/tls/fuzz-pbes2.p12"),
    include_bytes!("../../crates/security/tests/fixtures/tls/fuzz-3des.p12"),
];

const RULES: [&str; 5] = [
    "DEFAULT",
    r"RULE:^CN=(.*?),OU=a\/b.*$/$1/L",
    r"RULE:(?i)^cn=(?<name>[^,]+),ou=(\w)\Q.\E?.*$/${name}@$2\$/U",
    r"RULE:^CN=(\p{Alpha}[ö-ü]{1,3})\b?(x)?.*/$1$2$30/",
    "RULE:.*/x/",
];

/// Reads a store with and without its integrity check, which would stop most mutations early.
fn key_store(input: &[u8]) -> bool {
    let key_stores = [(Some("store-secret"), None), (None, Some("key-secret")), (None, None)]
        .map(|(store, key)| StoreContents::parse_key_store(input, Passwords { store, key }).is_ok());
    StoreContents::parse_trust_store(input, None).is_ok() || key_stores.contains(&true)
}

fn key_store_seed(random: &mut Random) -> Vec<u8> {
    random.choose(&STORES).to_vec()
}

fn key_store_memory(size: usize) -> u64 {
    256 * size as u64 + (1 << 20)
}

fn mapping_rules(input: &[u8]) -> bool {
    let rules = PrincipalMappingRules::parse(&String::from_utf8_lossy(input));
    rules.map(|rules| ["", r"CN=Jörg,OU=a/b,O=Kit\, Inc."].map(|subject| rules.apply(subject))).is_ok()
}

fn rules_seed(random: &mut Random) -> Vec<u8> {
    let rules: Vec<_> = (0..=random.below(2)).map(|_| *random.choose(&RULES)).collect();
    rules.join(", ").into_bytes()
}

/// Returns the bound on the total allocations. A rule of a few bytes can compile to its limit of 1 MiB.
fn rules_memory(size: usize) -> u64 {
    (size as u64 + 64) << 20
}
