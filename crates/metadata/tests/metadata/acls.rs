//! Tests of CreateAcls, DeleteAcls and DescribeAcls. The compatibility tests compare every error with
//! Kafka's.

use ottla_metadata::config::StaticConfig;
use ottla_metadata::controller::{RECORDS_PER_REQUEST_MAX, describe_acls};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::testkit::Scenario;
use ottla_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use ottla_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::messages::describe_acls_request::DescribeAclsRequest;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ANY: i8 = 1;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// Creates ACLs that let alice read the topics with these names and pattern types. Returns each error code.
fn create(scenario: &mut Scenario, patterns: &[(&str, i8)]) -> Vec<i16> {
    let creation = |&(name, resource_pattern_type): &(&str, i8)| AclCreation {
        resource_type: 2,
        resource_name: name.into(),
        resource_pattern_type,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let request = CreateAclsRequest { creations: patterns.iter().map(creation).collect() };
    let response = scenario.run(|controller, context| controller.create_acls(&request, context));
    response.results.iter().map(|result| result.error_code).collect()
}

/// Deletes ACLs by name and pattern type. Returns the error code and the number of matches of each filter.
fn delete(scenario: &mut Scenario, patterns: &[(Option<&str>, i8)]) -> Vec<(i16, usize)> {
    let filter = |&(name, pattern_type_filter): &(Option<&str>, i8)| DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let request = DeleteAclsRequest { filters: patterns.iter().map(filter).collect() };
    let response = scenario.run(|controller, _| controller.delete_acls(&request));
    response.filter_results.iter().map(|result| (result.error_code, result.matching_acls.len())).collect()
}

fn describe(scenario: &Scenario, name: Option<&str>, pattern_type_filter: i8) -> Vec<String> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let config = StaticConfig::from_properties(AUTHORIZER).unwrap();
    let resources = describe_acls(&config, &scenario.image().acls, &request).resources.into_iter();
    resources
        .map(|found| found.resource_name + if found.pattern_type == PREFIXED { "…" } else { "" })
        .collect()
}

fn with_authorizer() -> Scenario {
    Scenario::with_config(&[1], MetadataVersion::DEFAULT, AUTHORIZER)
}

#[test]
fn acls_are_rejected_without_authorizer() {
    let mut scenario = Scenario::new(&[1]);
    assert_eq!(create(&mut scenario, &[("orders", LITERAL)]), [54]);
    assert_eq!(delete(&mut scenario, &[(None, ANY)]), [(54, 0)]);
    assert!(scenario.image().acls.by_id().is_empty());
}

#[test]
fn duplicate_acl_is_stored_once_and_invalid_acl_fails_independently() {
    let mut scenario = with_authorizer();
    assert_eq!(
        create(&mut scenario, &[("a", LITERAL), ("", LITERAL), ("a", LITERAL), ("b", 9)]),
        [0, 42, 0, 42]
    );
    assert_eq!(create(&mut scenario, &[("a", LITERAL), ("a", PREFIXED)]), [0, 0]);
    assert_eq!(scenario.image().acls.by_id().len(), 2);
}

#[test]
fn filter_matches_by_exact_name_or_by_applicable_pattern() {
    let mut scenario = with_authorizer();
    create(
        &mut scenario,
        &[("orders", LITERAL), ("*", LITERAL), ("ord", PREFIXED), ("*", PREFIXED), ("ord", LITERAL)],
    );
    for (name, pattern_type, found) in [
        (Some("orders"), MATCH, &["*", "ord…", "orders"][..]),
        (Some("orders"), ANY, &["orders"]),
        (Some("orders"), PREFIXED, &[]),
        (Some("ord"), ANY, &["ord", "ord…"]),
        (Some("or"), MATCH, &["*"]),
        (None, PREFIXED, &["*…", "ord…"]),
    ] {
        assert_eq!(describe(&scenario, name, pattern_type), found, "{name:?} as {pattern_type}");
    }
}

#[test]
fn acl_matched_by_two_filters_is_reported_twice_and_removed_once() {
    let mut scenario = with_authorizer();
    create(&mut scenario, &[("a", LITERAL), ("a", PREFIXED), ("b", LITERAL)]);
    assert_eq!(
        delete(&mut scenario, &[(Some("a"), ANY), (None, PREFIXED), (None, 9)]),
        [(0, 2), (0, 1), (42, 0)]
    );
    assert_eq!(describe(&scenario, None, ANY), ["b"]);
}

#[test]
fn acl_requests_are_bounded_by_record_limit() {
    let mut scenario = with_authorizer();
    let names: Vec<String> = (0..=RECORDS_PER_REQUEST_MAX).map(|number| number.to_string()).collect();
    let patterns: Vec<_> = names.iter().map(|name| (name.as_str(), LITERAL)).collect();
    assert_eq!(create(&mut scenario, &patterns), vec![44; names.len()]);
    assert_eq!(create(&mut scenario, &patterns[1..]), vec![0; RECORDS_PER_REQUEST_MAX]);
    assert_eq!(delete(&mut scenario, &vec![(None, ANY); names.len()]), vec![(44, 0); names.len()]);
    assert_eq!(delete(&mut scenario, &[(None, ANY); 2]), [(0, RECORDS_PER_REQUEST_MAX), (42, 0)]);
}

#[test]
fn delete_acls_response_is_bounded_when_many_filters_match_long_entry() {
    let mut scenario = with_authorizer();
    assert_eq!(create(&mut scenario, &[(&"a".repeat(32_000), LITERAL)]), [0]);
    let results = delete(&mut scenario, &vec![(None, ANY); 2_000]);
    assert_eq!((results[0], results[1_999]), ((0, 1), (42, 0)));
}

#[test]
fn cidr_host_requires_metadata_version_4_4_iv1() {
    for (version, codes) in [("4.4-IV0", [0, 42, 35, 35]), ("4.4-IV1", [0, 42, 0, 42])] {
        let mut scenario = Scenario::with_config(&[1], version.parse().unwrap(), AUTHORIZER);
        let creations = ["10.0.0.1", "", "10.0.0.0/8", "10.0.0.0/33"].map(|host| AclCreation {
            resource_type: 2,
            resource_name: "orders".into(),
            resource_pattern_type: LITERAL,
            principal: "User:alice".into(),
            host: host.into(),
            operation: 3,
            permission_type: 3,
        });
        let request = CreateAclsRequest { creations: creations.into() };
        let response = scenario.run(|controller, context| controller.create_acls(&request, context));
        assert_eq!(response.results.iter().map(|result| result.error_code).collect::<Vec<_>>(), codes);
        assert_eq!(scenario.image().acls.by_id().len(), codes.iter().filter(|code| **code == 0).count());
    }
}

#[test]
fn new_denial_needs_a_host_that_can_match() {
    const DENY: i8 = 2;
    const ALLOW: i8 = 3;
    let error_code = |scenario: &mut Scenario, host: &str, permission_type| {
        let creation = AclCreation {
            resource_type: 2,
            resource_name: "orders".into(),
            resource_pattern_type: LITERAL,
            principal: "User:*".into(),
            host: host.into(),
            operation: 3,
            permission_type,
        };
        let request = CreateAclsRequest { creations: vec![creation] };
        scenario.run(|controller, context| controller.create_acls(&request, context)).results[0].error_code
    };

    let mut scenario = with_authorizer();
    for (host, expected) in
        [("*", 0), ("::1", 0), ("[::1]", 0), ("localhost", 42), ("10.0.0.*", 42), ("0.0.0.0", 42)]
    {
        assert_eq!(error_code(&mut scenario, host, DENY), expected, "{host}");
    }
    assert_eq!(error_code(&mut scenario, "localhost", ALLOW), 0);

    let config = format!("{AUTHORIZER}\nottla.remote.storage.restore.enable=true");
    let mut restored = Scenario::with_config(&[1], MetadataVersion::DEFAULT, &config);
    assert_eq!(error_code(&mut restored, "localhost", DENY), 0);
}
