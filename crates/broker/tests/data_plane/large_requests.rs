//! Requests that are large, or that cause much more work or memory use than their size suggests.

use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;

use crate::harness::Harness;

fn find_coordinators(count: usize) -> FindCoordinatorRequest {
    let coordinator_keys = (0..count).map(|index| format!("g{index}")).collect();
    FindCoordinatorRequest { coordinator_keys, ..Default::default() }
}

#[test]
fn request_with_many_short_names_is_served() {
    let mut harness = Harness::with_groups();
    assert_eq!(harness.ask(&find_coordinators(60_000)).coordinators.len(), 60_000);
}
