//! Tests of the default `min.insync.replicas` with `ottla.two.copies.enable`.

use ottla_metadata::config::min_isr::MIN_ISR_AUTOMATIC;
use ottla_metadata::controller::AllowAll;
use ottla_metadata::features::{MetadataVersion, TWO_COPIES};
use ottla_metadata::image::ConfigResource;
use ottla_metadata::testkit::{Scenario, assigned};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use ottla_protocol::messages::broker_registration_request::Feature;
use ottla_protocol::types::BrokerId;

use crate::protection::alter_as;

/// Returns a cluster in which broker 1 is the last of the three replicas of `orders`. Only the brokers in
/// `raising` raise the minimum.
fn with_last_replica(raising: &[i32]) -> Scenario {
    let mut scenario = Scenario::with_config(&[], MetadataVersion::DEFAULT, "ottla.two.copies.enable=true\n");
    for id in 1..=3 {
        let mut registration = Scenario::registration(id);
        if raising.contains(&id) {
            let name = TWO_COPIES.into();
            registration.features.push(Feature { name, min_supported_version: 0, max_supported_version: 1 });
        }
        assert_eq!(scenario.register_with(&registration), 0);
        scenario.heartbeat(id, BrokerHeartbeatRequest::default());
    }

    scenario.create_ok(assigned("orders", &[&[1, 2, 3]]));
    for id in [3, 2] {
        scenario.heartbeat(id, BrokerHeartbeatRequest { want_fence: true, ..Default::default() });
    }
    scenario
}

fn elr(scenario: &Scenario) -> Vec<BrokerId> {
    scenario.image().topics.by_name("orders").unwrap().partition(0).unwrap().elr.clone()
}

#[test]
fn second_copy_stays_eligible_only_if_no_leader_commits_without_it() {
    assert_eq!(elr(&with_last_replica(&[1, 2, 3])), [BrokerId(2)]);
    assert_eq!(elr(&with_last_replica(&[2, 3])), []);
}

#[test]
fn operators_minimum_of_one_ends_the_default_and_clears_the_elr() {
    let mut scenario = with_last_replica(&[1, 2, 3]);
    let cluster = ConfigResource::cluster_default();
    let mark = |scenario: &Scenario| {
        scenario.image().configs.get_or_empty(&cluster).get(MIN_ISR_AUTOMATIC).map(ToString::to_string)
    };

    assert_eq!(alter_as(&mut scenario, &AllowAll, &cluster, "min.insync.replicas=1").0, ErrorCode::NONE);
    assert_eq!(mark(&scenario).as_deref(), Some("false"));
    assert_eq!(elr(&scenario), []);

    let undo = format!("min.insync.replicas=1 {MIN_ISR_AUTOMATIC}");
    assert_eq!(alter_as(&mut scenario, &AllowAll, &cluster, &undo).0, ErrorCode::NONE);
    assert_eq!(mark(&scenario), None);
}
