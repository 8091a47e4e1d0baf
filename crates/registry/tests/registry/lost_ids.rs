//! The ids that a registry skips after a restore or a forced promotion.

use ottla_protocol::time::Timestamp;
use ottla_protocol::types::BrokerId;
use ottla_registry::api::StartOnCopy;
use ottla_registry::import::ID_GAP;
use serde_json::json;

use super::{Registry, record};

#[test]
fn each_recovery_skips_ids_once() {
    for first_request in ["GET /subjects", "POST /ottla/skip-ids", "DELETE /ottla/mirrors/prod?complete=true"]
    {
        let mut registry = Registry::new();
        registry.register("a", &record("a"));

        registry.recovery_count = 1;
        registry.call(first_request);
        assert_eq!(registry.register("b", &record("b")), 2 + ID_GAP, "{first_request}");

        registry = registry.after_compaction();
        assert_eq!(registry.register("c", &record("c")), 3 + ID_GAP);
        assert_eq!(registry.register(":.unseen:c", &record("c")), 1 + ID_GAP);

        registry.recovery_count = 2;
        assert_eq!(registry.register("d", &record("d")), 4 + 2 * ID_GAP);
    }
}

#[test]
fn recovery_of_the_source_does_not_hide_that_of_its_copy() {
    let mut source = Registry { recovery_count: 1, ..Registry::new() };
    assert_eq!(source.register("a", &record("a")), 1 + ID_GAP);

    let mut copy = Registry { cluster_id: "copy", ..source };
    assert_eq!(copy.register("b", &record("b")), 2 + 2 * ID_GAP);
}

#[test]
fn later_restore_of_the_same_backup_has_higher_ids() {
    for (now_ms, id) in
        [(1_800_000_000_000, 32_774_401), (1_800_000_060_000, 32_774_461), (i64::MAX, (1 << 30) + 1)]
    {
        let mut registry = Registry { recovery_count: 1, now: Timestamp(now_ms), ..Registry::new() };
        assert_eq!(registry.register("a", &record("a")), id);
    }
}

#[test]
fn forced_promotion_skips_ids_in_unseen_contexts_and_a_mirror_imports_that() {
    let mut promoted = Registry::new();
    promoted.call("DELETE /ottla/mirrors/prod");
    assert_eq!(promoted.call("GET /contexts"), Registry::new().call("GET /contexts"));

    let floor = promoted.call("GET /ottla/id-floor");
    let mut copy = Registry::new();
    copy.send("POST /ottla/mirrors/next?generation=0", &json!({ "reserve": { "*": floor["maxId"] } }));
    copy.call("DELETE /ottla/mirrors/next?complete=true");

    for registry in [promoted, copy] {
        assert_eq!(registry.after_compaction().register(":.unseen:a", &record("a")), 1 + ID_GAP);
    }
}

#[test]
fn each_start_on_a_copy_skips_to_other_ids_once() {
    let started = |backup: &Registry, time_ms| {
        let start = StartOnCopy { node_id: BrokerId(1), time: Timestamp(time_ms) };
        Registry { start_on_copy: Some(start), ..backup.after_compaction() }
    };
    let mut backup = Registry::new();
    backup.register("a", &record("a"));

    let mut first = started(&backup, 99);
    assert_eq!(first.register("b", &record("b")), 102 + ID_GAP);
    assert_eq!(first.after_compaction().register("c", &record("c")), 103 + ID_GAP);

    // Another node assigns the id.
    let mut eager = started(&backup, 99);
    for _ in 0..2 {
        eager.call("POST /ottla/skip-ids?onlyIfDue=true");
    }
    assert_eq!(Registry { start_on_copy: None, ..eager }.register("b", &record("b")), 102 + ID_GAP);

    // The same backup again, and a backup of the node that has already skipped.
    assert_eq!(started(&backup, 599).register("d", &record("d")), 602 + ID_GAP);
    assert_eq!(started(&first, 599).register("d", &record("d")), 703 + 2 * ID_GAP);
}
