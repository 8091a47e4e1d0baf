//! Tests of AlterUserScramCredentials.

use ottla_metadata::features::MetadataVersion;
use ottla_metadata::testkit::Scenario;
use ottla_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

/// Deletes the credentials in `remove` (user, mechanism) and upserts those in `set` (user, mechanism,
/// iterations). Returns each user with its error code.
fn alter(scenario: &mut Scenario, remove: &[(&str, i8)], set: &[(&str, i8, i32)]) -> Vec<String> {
    let deletion = |&(name, mechanism): &(&str, i8)| ScramCredentialDeletion { name: name.into(), mechanism };
    let upsertion = |&(name, mechanism, iterations): &(&str, i8, i32)| ScramCredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password: vec![1; if mechanism == SHA_256 { 32 } else { 64 }].into(),
    };
    let request = AlterUserScramCredentialsRequest {
        deletions: remove.iter().map(deletion).collect(),
        upsertions: set.iter().map(upsertion).collect(),
    };
    let to_record = |requested: &ScramCredentialUpsertion| UserScramCredentialRecord {
        name: requested.name.clone(),
        mechanism: requested.mechanism,
        iterations: requested.iterations,
        ..Default::default()
    };
    let response = scenario.run(|controller, _| controller.alter_user_scram_credentials(&request, to_record));
    let results = response.results.iter().map(|result| format!("{} {}", result.user, result.error_code));
    results.collect()
}

fn stored(scenario: &Scenario) -> Vec<String> {
    let credentials = scenario.image().scram.credentials.iter();
    credentials
        .map(|((mechanism, user), credential)| format!("{user} {} {}", mechanism.0, credential.iterations))
        .collect()
}

#[test]
fn each_user_succeeds_or_fails_independently() {
    let mut scenario = Scenario::new(&[1]);
    assert_eq!(
        alter(&mut scenario, &[], &[("alice", SHA_256, 4096), ("bob", SHA_512, 16384)]),
        ["alice 0", "bob 0"]
    );
    assert_eq!(alter(&mut scenario, &[], &[("alice", SHA_512, 5000)]), ["alice 0"]);
    assert_eq!(alter(&mut scenario, &[], &[("alice", SHA_256, 6000)]), ["alice 0"], "a new password");
    assert_eq!(stored(&scenario), ["alice 1 6000", "alice 2 5000", "bob 2 16384"]);

    let invalid = [("few", SHA_256, 4095), ("many", SHA_256, 16385), ("other", 0, 4096), ("", SHA_256, 4096)];
    assert_eq!(alter(&mut scenario, &[], &invalid), [" 93", "few 93", "many 93", "other 33"]);
    assert_eq!(
        alter(&mut scenario, &[("bob", SHA_256), ("alice", SHA_256), ("eve", SHA_512)], &[]),
        ["alice 0", "bob 91", "eve 91"],
        "bob's password is of the other mechanism"
    );
    assert_eq!(stored(&scenario), ["alice 2 5000", "bob 2 16384"]);
}

#[test]
fn duplicate_user_in_request_is_rejected() {
    let mut scenario = Scenario::new(&[1]);
    alter(&mut scenario, &[], &[("alice", SHA_256, 4096)]);
    let twice = [("alice", SHA_256, 5000)];
    assert_eq!(alter(&mut scenario, &[("alice", SHA_256)], &twice), ["alice 92"]);
    let thrice = [("bob", SHA_256, 5000), ("bob", SHA_512, 5000), ("bob", SHA_256, 5000)];
    assert_eq!(alter(&mut scenario, &[], &thrice), ["bob 92"]);
    assert_eq!(
        alter(&mut scenario, &[("eve", SHA_256)], &[("eve", SHA_256, 5000)]),
        ["eve 91"],
        "the first error for a user wins"
    );
    assert_eq!(stored(&scenario), ["alice 1 4096"]);
}

#[test]
fn credentials_require_metadata_version_with_scram() {
    let old: MetadataVersion = "3.5-IV1".parse().unwrap();
    let mut scenario = Scenario::with_config(&[1], old, "");
    assert_eq!(alter(&mut scenario, &[], &[("alice", SHA_256, 4096)]), ["alice 35"]);
}

#[test]
fn salt_and_salted_password_must_have_valid_sizes() {
    let mut scenario = Scenario::new(&[1]);
    for (mechanism, salt_size, hash_size, code) in [
        (SHA_256, 1024, 32, 0),
        (SHA_512, 16, 64, 0),
        (SHA_256, 1025, 32, 93),
        (SHA_256, 16, 64, 93),
        (SHA_512, 16, 32, 93),
        (SHA_256, 16, 0, 93),
    ] {
        let upsertion = ScramCredentialUpsertion {
            name: "alice".into(),
            mechanism,
            iterations: 4096,
            salt: vec![1; salt_size].into(),
            salted_password: vec![1; hash_size].into(),
        };
        let request = AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions: vec![upsertion] };
        let to_record = |_: &ScramCredentialUpsertion| UserScramCredentialRecord {
            name: "alice".into(),
            mechanism,
            ..Default::default()
        };

        let response =
            scenario.run(|controller, _| controller.alter_user_scram_credentials(&request, to_record));
        assert_eq!(response.results[0].error_code, code, "{mechanism} {salt_size} {hash_size}");
    }
}
