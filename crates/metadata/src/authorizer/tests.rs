//! Tests of the decisions: Kafka's rules, a comparison with a scan of all ACLs, and the cost of a lookup.

use proptest::prelude::*;
use proptest::sample::select;

use super::AclOperation::{AlterConfigs, Create, Describe, DescribeConfigs, Read, Write};
use super::ResourceType::Topic;
use super::index::{ALLOW, DENY, PREFIXED, VISITED};
use super::*;

const LITERAL: i8 = 3;

/// Parses a topic ACL such as `ALLOW User:a * READ orders`. A name that ends with `...` is a prefix.
fn acl(text: &str) -> StandardAcl {
    let [permission, principal, host, operation, name] = text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}");
    };
    let operation = AclOperation::ALL.into_iter().find(|it| it.name() == operation);
    StandardAcl {
        resource_type: Topic as i8,
        resource_name: name.trim_end_matches("...").into(),
        pattern_type: if name.ends_with("...") { PREFIXED } else { LITERAL },
        principal: principal.into(),
        host: host.into(),
        operation: operation.map_or(ALL_OPERATIONS, |it| it as i8),
        permission_type: if permission == "ALLOW" { ALLOW } else { DENY },
    }
}

fn image(acls: &[&str]) -> AclsImage {
    acls.iter().map(|text| acl(text)).collect()
}

fn user_a(address: &str) -> Requester<'static> {
    Requester { user: "a", address: address.parse().unwrap() }
}

fn is_allowed(acls: &[&str], operation: AclOperation, name: &str) -> bool {
    decide(&AuthorizerConfig::default(), &image(acls), user_a("10.0.0.1"), operation, Topic, name)
        .is_allowed()
}

#[test]
fn deny_matches_its_address_in_every_notation() {
    for (host, matched) in HOSTS {
        let acls = image(&["ALLOW User:a * READ t", &format!("DENY User:a {host} READ t")]);
        let is_denied = |index: &usize| {
            !decide(&AuthorizerConfig::default(), &acls, user_a(ADDRESSES[*index]), Read, Topic, "t")
                .is_allowed()
        };
        assert_eq!((0..ADDRESSES.len()).filter(is_denied).collect::<Vec<_>>(), matched, "{host}");
    }
}

#[test]
fn every_resource_is_allowed_only_by_a_wildcard_without_a_denial() {
    let check = |acls: &[&str]| {
        allows_every(&AuthorizerConfig::default(), &image(acls), user_a("10.0.0.1"), Describe, Topic)
    };
    assert!(check(&["ALLOW User:a * DESCRIBE *"]));
    assert!(check(&["ALLOW User:* * READ *", "DENY User:b * ALL secret", "DENY User:a * READ secret"]));
    assert!(!check(&[]));
    assert!(!check(&["ALLOW User:a * DESCRIBE shop...", "ALLOW User:a * DESCRIBE *..."]));
    assert!(!check(&["ALLOW User:a * DESCRIBE *", "DENY User:* 10.0.0.1 ALL secret"]));
}

#[test]
fn deny_wins_whatever_its_pattern() {
    assert!(is_allowed(&["ALLOW User:a * READ foobar"], Read, "foobar"));
    for deny in ["User:a * READ f...", "User:* * ALL *", "User:a 10.0.0.0/8 READ foobar..."] {
        // The prefixes that do not match hid the shorter ones in KAFKA-14265.
        let acls = ["ALLOW User:a * READ foobar", "DENY User:a * READ fooa...", &format!("DENY {deny}")];
        assert!(!is_allowed(&acls, Read, "foobar"), "{deny}");
    }
}

#[test]
fn prefixed_star_and_other_case_match_nothing() {
    assert!(!is_allowed(&["ALLOW User:a * READ *..."], Read, "t"));
    assert!(!is_allowed(&["ALLOW User:A * READ t", "ALLOW user:a * READ t"], Read, "t"));
}

#[test]
fn only_allow_implies_describe() {
    assert!(is_allowed(&["ALLOW User:a * READ t", "DENY User:a * READ t"], Describe, "t"));
    assert!(is_allowed(&["ALLOW User:a * ALTER_CONFIGS t"], DescribeConfigs, "t"));
    assert!(!is_allowed(&["ALLOW User:a * CREATE t"], Describe, "t"));
}

#[test]
fn super_user_ignores_deny_and_default_applies_only_to_uncovered_resource() {
    let acls = image(&["DENY User:root * ALL t", "ALLOW Group:g a-host READ u..."]);
    let super_users = ["root".to_owned()].into();
    let config = AuthorizerConfig { super_users, allows_if_no_acl_found: true, ..Default::default() };
    let rule = |user, name| decide(&config, &acls, Requester { user, ..user_a("::1") }, Read, Topic, name);
    assert_eq!(
        [rule("root", "t"), rule("a", "t"), rule("a", "u1"), rule("a", "t1")],
        [Rule::SuperUser, Rule::DefaultDeny, Rule::DefaultDeny, Rule::DefaultAllow]
    );
}

/// Returns `true` if a user with all rights on `*`, and with `more`, may perform the operation.
fn wildcard_allows(more: &[StandardAcl], operation: AclOperation, kind: ResourceType, name: &str) -> bool {
    let config = AuthorizerConfig { registry_group_id: Some("registry".to_owned()), ..Default::default() };
    let acls: AclsImage = more.iter().cloned().chain([acl_on(kind, "ALLOW User:a * ALL *")]).collect();
    decide(&config, &acls, user_a("::1"), operation, kind, name).is_allowed()
}

fn acl_on(kind: ResourceType, text: &str) -> StandardAcl {
    StandardAcl { resource_type: kind as i8, ..acl(text) }
}

#[test]
fn reserved_resource_is_changed_only_with_its_exact_name_or_by_an_operator() {
    for (operation, kind, name) in [
        (Read, ResourceType::Group, "registry"),
        (Write, Topic, "_schemas"),
        (Create, Topic, ".schemas"),
        (AlterConfigs, Topic, "__consumer_offsets"),
        (AclOperation::Delete, Topic, "__transaction_state"),
        (Create, Topic, "__share_group_state"),
        (AlterConfigs, Topic, "__remote_log_metadata"),
    ] {
        let allows = |more: &[StandardAcl]| wildcard_allows(more, operation, kind, name);
        assert!(!allows(&[]), "{name}");
        assert!(!allows(&[acl_on(kind, &format!("ALLOW User:a * ALL {}...", &name[..2]))]), "{name}");
        assert!(allows(&[acl_on(kind, &format!("ALLOW User:a * ALL {name}"))]), "{name}");
        assert!(wildcard_allows(&[], Describe, kind, name), "{name}");

        let operator = || acl_on(ResourceType::Cluster, "ALLOW User:a * ALTER kafka-cluster");
        assert!(allows(&[operator()]), "{name}");
        assert!(!allows(&[operator(), acl_on(kind, "DENY User:a * ALL *")]), "{name}");
    }
}

#[test]
fn other_registry_keeps_its_wildcards_if_it_may_write_schemas_or_the_built_in_one_is_off() {
    assert!(wildcard_allows(&[acl("ALLOW User:a * WRITE _schemas")], Read, ResourceType::Group, "registry"));
    assert!(is_allowed(&["ALLOW User:a * WRITE *"], Write, "_schemas"));
    assert!(is_allowed(&["ALLOW User:a * ALL *"], Create, "_schemas"));
    assert!(!is_allowed(&["ALLOW User:a * ALL *"], AclOperation::Delete, "_schemas"));
    assert!(!wildcard_allows(&[], Create, Topic, "_schemas"));
}

#[test]
fn wildcard_changes_the_progress_of_redrives_only_for_a_user_who_may_configure_the_group() {
    let may_join = |more: &str| {
        let acls: AclsImage = ["READ *", more]
            .into_iter()
            .map(|text| acl_on(ResourceType::Group, &format!("ALLOW User:a * {text}")))
            .collect();
        decide(&AuthorizerConfig::default(), &acls, user_a("::1"), Read, ResourceType::Group, "bill.redrive")
            .is_allowed()
    };
    assert!(!may_join("READ bill"));
    assert!(may_join("READ bill.redrive"));
    assert!(may_join("READ bill..."));
    assert!(may_join("ALL bill"));
}

/// Hosts of ACLs, each with the entries of [`ADDRESSES`] that it matches.
const HOSTS: [(&str, &[usize]); 19] = [
    ("*", &[0, 1, 2, 3]),
    ("10.0.0.1", &[0, 1]),
    ("10.0.0.2", &[]),
    ("010.0.0.9/8", &[0, 1, 2]),
    ("10.0.0.0/31", &[0, 1]),
    ("10.9.0.0/16", &[2]),
    ("0.0.0.0/0", &[0, 1, 2]),
    ("0:0:0:0:0:0:0:1", &[3]),
    ("::1", &[3]),
    ("[::1]", &[3]),
    ("0000:0000:0000:0000:0000:0000:0000:0001%lo", &[3]),
    ("::ffff:10.0.0.1", &[0, 1]),
    ("::FFFF:A00:1", &[0, 1]),
    ("010.000.000.001", &[0, 1]),
    ("::2", &[]),
    ("10.0.0.*", &[]),
    ("[::]/127", &[3]),
    ("::/0", &[3]),
    ("localhost", &[]),
];
const ADDRESSES: [&str; 4] = ["10.0.0.1", "::ffff:10.0.0.1", "10.9.8.7", "::1"];

fn covers(acl: &StandardAcl, name: &str) -> bool {
    match acl.pattern_type {
        PREFIXED => name.starts_with(&acl.resource_name),
        _ => acl.resource_name == name || acl.resource_name == "*",
    }
}

fn applies(acl: &StandardAcl, address: usize, permission: i8, operations: &[AclOperation]) -> bool {
    ["User:a", "User:*"].contains(&&*acl.principal)
        && HOSTS.iter().any(|(host, matched)| *host == acl.host && matched.contains(&address))
        && acl.permission_type == permission
        && (acl.operation == ALL_OPERATIONS || operations.iter().any(|it| *it as i8 == acl.operation))
}

fn scan(acls: &[StandardAcl], default: bool, address: usize, operation: AclOperation, name: &str) -> bool {
    let covering: Vec<_> = acls.iter().filter(|acl| covers(acl, name)).collect();
    let implying = [&[operation], operation.implied_by()].concat();
    !covering.iter().any(|acl| applies(acl, address, DENY, &[operation]))
        && (covering.iter().any(|acl| applies(acl, address, ALLOW, &implying))
            || (default && covering.is_empty()))
}

fn any_acl() -> impl Strategy<Value = StandardAcl> {
    let permission = select(&["ALLOW", "ALLOW", "DENY"][..]);
    let principal = select(&["User:a", "User:a", "User:*", "User:b", "Group:a"][..]);
    let host = prop_oneof![Just("*"), (0..HOSTS.len()).prop_map(|index| HOSTS[index].0)];
    let operation = select(&["ALL", "READ", "WRITE", "DESCRIBE", "ALTER_CONFIGS"][..]);
    (permission, principal, host, operation, "([abé]{1,3}|[ab]{1,4}|[ab*])(\\.\\.\\.)?", 0..8).prop_map(
        |(permission, principal, host, operation, name, kind)| StandardAcl {
            resource_type: if kind == 0 { ResourceType::Group } else { Topic } as i8,
            ..acl(&format!("{permission} {principal} {host} {operation} {name}"))
        },
    )
}

proptest! {
    #[test]
    fn index_decides_like_scan_after_insertions_and_removals(
        changes in prop::collection::vec((0..40u128, prop::option::weighted(0.8, any_acl())), 0..60),
        names in prop::collection::vec("[abé*]{0,4}", 8),
        default in any::<bool>(),
        address in 0..ADDRESSES.len(),
    ) {
        let mut image = AclsImage::default();
        for (id, acl) in changes {
            match acl {
                Some(acl) => image.insert(Uuid::from_u128(id), acl),
                None => image.remove(Uuid::from_u128(id)),
            }
        }
        let of_topics = image.by_id().values().filter(|acl| acl.resource_type == Topic as i8);
        let acls: Vec<_> = of_topics.map(|acl| (**acl).clone()).collect();
        let config = AuthorizerConfig { allows_if_no_acl_found: default, ..Default::default() };
        let requester = user_a(ADDRESSES[address]);
        for name in &names {
            for operation in [Read, Write, Create, Describe, DescribeConfigs, AlterConfigs] {
                let rule = decide(&config, &image, requester, operation, Topic, name);
                prop_assert_eq!(rule.is_allowed(), scan(&acls, default, address, operation, name), "{}", name);
            }
        }
        // No ACL has a `z`, so a pattern followed by it is denied only if the whole pattern is.
        let names = acls.iter().map(|acl| match acl.pattern_type {
            PREFIXED => format!("{}z", acl.resource_name),
            _ => acl.resource_name.replace('*', "z"),
        });
        let expected = scan(&acls, default, address, Write, "hardcode")
            || names.into_iter().any(|name| scan(&acls, false, address, Write, &name));
        prop_assert_eq!(decide_any(&config, &image, requester, Write, Topic).is_allowed(), expected);
    }
}

#[test]
fn removal_of_one_acl_keeps_equal_acl_and_earlier_image() {
    let mut acls = image(&["DENY User:a * READ t", "DENY User:a * READ t", "ALLOW User:a * READ t"]);
    let may_read = |acls: &AclsImage| {
        decide(&AuthorizerConfig::default(), acls, user_a("10.0.0.1"), Read, Topic, "t").is_allowed()
    };
    acls.remove(Uuid::from_u128(1));
    let earlier = acls.clone();
    acls.remove(Uuid::from_u128(2));
    assert_eq!((may_read(&earlier), may_read(&acls)), (false, true));
}

#[test]
fn lookup_reads_few_entries_among_100_000_acls() {
    let shapes: [fn(u32) -> String; 4] = [
        |n| format!("ALLOW User:{n} * READ t"),
        |n| format!("ALLOW User:a {}/{} READ t", std::net::Ipv4Addr::from_bits(n << 8), 24 + n % 9),
        |n| format!("DENY User:* * ALL t{n}x..."),
        |n| format!("ALLOW User:a * WRITE denied{n}"),
    ];
    let config = AuthorizerConfig { allows_if_no_acl_found: true, ..Default::default() };
    let long_name = format!("t{}", "9".repeat(32 << 10));
    for shape in shapes {
        let fixed = ["DENY User:a * WRITE denied...", "ALLOW User:b * READ *"].map(acl);
        let acls: AclsImage = (0..100_000).map(|n| acl(&shape(n))).chain(fixed).collect();
        let requester = user_a("10.0.0.1");
        for name in ["t", "t54321y", "denied5", &long_name] {
            VISITED.set(0);
            assert!(!decide(&config, &acls, requester, Read, Topic, name).is_allowed());
            assert!(VISITED.get() <= 40, "{}: {}", shape(0), VISITED.get());
        }
        VISITED.set(0);
        assert!(!decide_any(&config, &acls, requester, Write, Topic).is_allowed());
        assert!(VISITED.get() <= 60, "{}: {}", shape(0), VISITED.get());
    }
}

#[test]
fn node_owned_topic_is_written_only_by_nodes_and_not_read_with_a_wildcard() {
    let rights = |more: &[StandardAcl]| {
        [Read, Write, Create].map(|operation| wildcard_allows(more, operation, Topic, "__ottla.usage"))
    };
    let node = acl_on(ResourceType::Cluster, "ALLOW User:a * ALL kafka-cluster");

    assert_eq!(rights(&[]), [false; 3]);
    assert_eq!(rights(&[acl("ALLOW User:a * ALL __ottla.usage")]), [true, false, false]);
    assert_eq!(rights(&[node]), [true; 3]);
    assert!(!wildcard_allows(&[], Create, Topic, "__ottla_usage"), "a name that collides");
}

#[test]
fn audit_topic_is_read_with_its_name_and_the_right_to_describe_the_cluster() {
    let may_read = |more: &[StandardAcl]| wildcard_allows(more, Read, Topic, "__ottla.audit");
    let by_name = acl("ALLOW User:a * ALL __ottla.audit");
    let on_cluster = acl_on(ResourceType::Cluster, "ALLOW User:a * DESCRIBE kafka-cluster");

    assert!(!may_read(std::slice::from_ref(&by_name)));
    assert!(!may_read(std::slice::from_ref(&on_cluster)));
    assert!(may_read(&[by_name, on_cluster]));
}
