"""Every alert has a runbook, and every remedy that changes something has a test."""

import re

import pytest

from ottla_compat.monitoring.prometheus import DEPLOY, RULES

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

ROOT = DEPLOY.parent
PAGE = "docs/guide/troubleshooting.md"

# The findings whose remedy a test in `crates/ottla/tests/server` runs, each with the file of that test.
TESTED_IN_RUST = {
    "delay_checkpoint_unreadable": "queues.rs",
    "delay_stranded": "queues.rs",
    "election_waiting": "elections.rs",
    "corrupt_log": "explanations.rs",
    "hung_transaction": "monitoring/partitions.rs",
    "mirror_cleanup_held": "mirrors.rs",
    "mirror_failed": "mirrors.rs",
    "missing_log_dir": "backups.rs",
    "policy_violated": "protection.rs",
    "registry_port_taken": "schemas.rs",
    "registry_topic_unprotected": "protection.rs",
    "safe_mode": "schemas.rs",
    "schema_input_refused": "schema_workers.rs",
    "scrub_overdue": "corruption.rs",
    "services_held": "tiered/backups.rs",
    "table_retention": "tables.rs",
    "table_stopped": "tables.rs",
    "unreadable_record": "isolation.rs",
}
# The findings whose remedy has no `ottla` command that changes something.
WITHOUT_COMMAND = """
    audit_not_copied protection_ignored stale_samples stopped_writes trash_unavailable usage_not_saved
    balancer_failing cannot_create_topic cluster_id_mismatch delay_blocked delay_late disk_offline
    stuck_rebalance audit_events_not_written
    certificate_expired certificate_expiring client_certificate_expiring connection_churn failed_handshakes
    failed_logins invalid_frames limited_connections listener_full token_expiring wrong_advertised_address
    disk_stalled duplicate_node_id early_fence false_fence mirror_not_synchronized no_controller
    queue_configs_ignored quorum_unknown registry_lost_schemas registry_skipped_records registry_unavailable
    repaired_log schema_workers_unavailable skewed_partition slow_consumer under_min_isr undiagnosed_node
    unreachable_node upload_failing upload_stuck wrong_clock scrub_failed table_failing
""".split()
# The findings that report a past event for a fixed time, so that no command ends them.
PAST_EVENTS = ["lost_records", "table_errors"]


def entries():
    """Returns the name, the anchor and the section of each finding and alert in the page's tables."""
    found = []
    for section in re.split(r"(?m)^##+ ", (ROOT / PAGE).read_text())[1:]:
        title = section.split("\n", 1)[0]
        anchor = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        for table in re.findall(r"(?m)^\| finding or alert \|.*\n((?:\|.*\n)+)", section):
            first_cells = " ".join(row.split("|")[1] for row in table.splitlines())
            found += [(name, anchor, section) for name in re.findall(r"`(\w+)`", first_cells)]
    return found


def test_no_finding_or_alert_has_two_entries():
    names = [name for name, _, _ in entries()]
    assert sorted(names) == sorted(set(names))


def test_each_alert_links_to_its_runbook():
    rules = dict(rule.split("\n", 1) for rule in RULES.read_text().split("- alert: ")[1:])
    alerts = [entry for entry in entries() if entry[0].startswith("Ottla")]
    assert {name for name, _, _ in alerts} == set(rules)
    for name, anchor, section in alerts:
        assert f"runbook: {PAGE}#{anchor}\n" in rules[name]
        assert "**Look:**" in section and "**Do:**" in section, name


def test_each_documented_finding_has_a_test_of_its_remedy_or_no_command():
    kinds = {name for name, _, _ in entries() if not name.startswith("Ottla")}
    tests = "".join(it.read_text() for it in (ROOT / "compat/ottla_compat/remedies").glob("test_*.py"))
    for kind, file in TESTED_IN_RUST.items():
        assert kind in (ROOT / "crates/ottla/tests/server" / file).read_text()
    tested = re.findall(r'\.finding\("(\w+)"', tests)
    assert kinds == {*tested, *TESTED_IN_RUST, *WITHOUT_COMMAND, *PAST_EVENTS}
