//! Tests of the import of quotas, SCRAM credentials, delegation tokens and ACLs.

use ottla_metadata::image::{ScramMechanism, StandardAcl};

use super::*;

const USER: &str = "CN=ann,O=a b/c*";

fn acls(import: &Import) -> Vec<String> {
    let show = |acl: &std::sync::Arc<StandardAcl>| {
        let StandardAcl { resource_type, resource_name, pattern_type, principal, host, .. } = &**acl;
        let operation = acl.operation;
        let permission = acl.permission_type;
        format!("{resource_type} {resource_name} {pattern_type} {principal} {host} {operation} {permission}")
    };
    let mut acls: Vec<_> = import.image.acls.by_id().values().map(show).collect();
    acls.sort();
    acls
}

fn with_acl(path: &str, principal: &str, permission: &str, operation: &str, host: &str) -> Cluster {
    // The fields are not escaped, as in Kafka before 1.1.
    let fields = format!(r#""permissionType":"{permission}","operation":"{operation}","host":"{host}""#);
    Cluster::new().with(path, format!(r#"{{"version":1,"acls":[{{"principal":"{principal}",{fields}}}]}}"#))
}

/// KAFKA-16222 and KAFKA-16411.
#[test]
fn quota_names_are_decoded_and_defaults_are_null() {
    for fixture in FIXTURES {
        let import = Cluster::of(fixture).accepted();
        let quotas = import.image.client_quotas.iter().map(|(entity, values)| {
            format!("{:?} {values:?}", entity.entries).replace(['"', '{', '}'], "").replace(USER, "ann")
        });
        let expected = [
            "client-id: None consumer_byte_rate: 4000.0",
            "client-id: None, user: None controller_mutation_rate: 0.5",
            "client-id: Some(app 1) producer_byte_rate: 3000.0",
            "client-id: Some(app 1), user: Some(ann) consumer_byte_rate: 2000.0",
            "ip: None connection_creation_rate: 100.0",
            "ip: Some(10.0.0.1) connection_creation_rate: 5.0",
            "user: None request_percentage: 12.5",
            "user: Some(ann) producer_byte_rate: 1000.0",
        ];
        assert_eq!(quotas.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn quotas_that_cannot_be_enforced_block() {
    let with = |path: &str, key: &str, value: &str| Cluster::new().with_configs(path, &[(key, value)]);
    for value in ["0", "-1", "NaN", "inf", "many"] {
        with("/config/users/a", "producer_byte_rate", value).blocked("not a positive number");
    }
    with("/config/users/a%2", "producer_byte_rate", "1").blocked("not percent-encoded");
    with("/config/ips/example.org", "connection_creation_rate", "1").blocked("host names");
    with("/config/ips/%3A%3A1", "connection_creation_rate", "0").accepted();
    with("/config/clients/a", "SCRAM-SHA-256", "1").warned("Kafka ignores it");
}

#[test]
fn scram_credentials_keep_their_keys() {
    let cluster = Cluster::new();
    let import = cluster.accepted();
    let path = format!("{}/{}", paths::USER_CONFIGS, znodes::sanitize(USER));
    let ConfigZnode { config } = znodes::read(&cluster.tree, &path).unwrap().unwrap();
    for (key, mechanism) in [("SCRAM-SHA-256", ScramMechanism(1)), ("SCRAM-SHA-512", ScramMechanism(2))] {
        let credential = &import.image.scram.credentials[&(mechanism, USER.into())];
        assert_eq!((&credential.salt[..], credential.iterations), (&b"salt"[..], 4096));
        assert_eq!(znodes::encode_scram_credential(credential), config[key]);
    }
    let with = |value: &str| Cluster::new().with_configs(&path, &[("SCRAM-SHA-256", value)]);
    with(&config["SCRAM-SHA-512"]).blocked("wrong size");
    with(&config["SCRAM-SHA-256"].replace("=4096", "=0")).blocked("no valid iterations");
}

#[test]
fn tokens_keep_their_principals_and_need_secret_key() {
    for fixture in FIXTURES {
        let import = Cluster::of(fixture).accepted();
        let (id, token) = import.image.delegation_tokens.by_id.iter().next().unwrap();
        assert!(fixture.contains(&paths::token(id)));
        assert_eq!(
            token.principals().collect::<Vec<_>>(),
            ["User:admin", "User:admin", &format!("User:{USER}")]
        );
        assert_eq!(token.expiration_timestamp - token.issue_timestamp, 86_400_000);
        assert_eq!(token.max_timestamp - token.issue_timestamp, 7 * 86_400_000);
        let znode = TokenZnode::of(id, token);
        assert_eq!((znode.version(), &znode.to_token().unwrap()), (1, &**token));
    }
    let cluster = Cluster::new().with_setting("delegation.token.secret.key", "");
    cluster.warned("cannot be used");
    cluster.with_setting("delegation.token.master.key", "old").accepted();
}

#[test]
fn acls_keep_their_patterns() {
    for fixture in FIXTURES {
        let expected = [
            "2 app. 4 User:* * 10 3",
            "2 orders 3 User:CN=ann,O=a b/c* * 3 3",
            "2 orders 3 User:bob 10.0.0.2 2 2",
            "3 team a%20b 3 User:bob * 3 3",
            "4 kafka-cluster 3 User:bob * 12 3",
            "5 * 3 User:bob * 4 3",
            "6 * 3 User:bob * 8 3",
        ];
        assert_eq!(acls(&Cluster::of(fixture).accepted()), expected);
    }
}

#[test]
fn old_acl_forms_are_imported() {
    let last = |cluster: Cluster| acls(&cluster.accepted()).pop().unwrap();
    let path = "/kafka-acl/User/User:a/b";
    assert_eq!(last(with_acl(path, "User:a", "DENY", "createtokens", "*")), "7 User:a/b 3 User:a * 13 2");
    // KAFKA-6319.
    assert_eq!(
        last(with_acl(path, r"User:CN=a\, b", "Allow", "All", "*")),
        r"7 User:a/b 3 User:CN=a\, b * 2 3"
    );
}

#[test]
fn acls_that_cannot_be_represented_block() {
    let path = "/kafka-acl/Topic/a";
    with_acl(path, "User:a", "Deny", "Fly", "*").blocked("unknown operation");
    with_acl(path, "User:a", "Any", "Read", "*").blocked("unknown operation or permission");
    with_acl(path, "a", "Deny", "Read", "*").blocked("type:name");
    with_acl(path, "User:a", "Allow", "Read", "10.0.0.0/8").blocked("whole network");
    with_acl(path, &format!("User:{}", "a".repeat(40_000)), "Deny", "Read", "*").blocked("exceeds");
    for path in ["/kafka-acl/Schema/a", "/kafka-acl/Topic", "/kafka-acl-extended/suffixed/Topic/a"] {
        with_acl(path, "User:a", "Deny", "Read", "*").blocked("unknown resource type or pattern type");
    }
}
