"""The alerts whose faults take too long for a real cluster, evaluated by promtool on synthetic series."""

import json

import pytest

from ottla_compat.monitoring.prometheus import RULES, promtool

pytestmark = [pytest.mark.compat, pytest.mark.ottla_only]

GROUP = '{consumergroup="g",topic="t",partition="0"}'
PARTITION = '{topic="t",partition="0"}'
MESSAGES_IN = "kafka_server_brokertopicmetrics_messagesin_total"
REPLICAS, CONTROLLER = "kafka_server_replicamanager_", "kafka_controller_"

# For each alert, the series in promtool's notation with one sample per minute. They are healthy for the first
# hour, and faulty for the second.
FAULTS = {
    "OttlaDiskAlmostFull": {"ottla_disk_free_bytes": "15.1x60 14.9x60", "ottla_disk_size_bytes": "100x120"},
    "OttlaDiskFillingUp": {"ottla_disk_free_bytes": "450x60 450-4x60", "ottla_disk_size_bytes": "1000x120"},
    "OttlaUncleanLeaderElection": {f"{CONTROLLER}controllerstats_uncleanleaderelections_total": "0x114 1x6"},
    "OttlaIsrFlapping": {
        f"{REPLICAS}isrshrinks_total": "0x50 9x9 9+1x60",
        f"{REPLICAS}isrexpands_total": "0x52 9x7 9+1x60",
    },
    "OttlaPreferredReplicaImbalance": {
        f"{CONTROLLER}kafkacontroller_preferredreplicaimbalancecount": "0x60 3x60"
    },
    "OttlaConnectionsFailing": {"ottla_connection_problems_total": "0x60 0+9x60"},
    "OttlaCertificateExpiring": {"ottla_certificate_expiry_timestamp_seconds": "2597400x120"},
    "OttlaClientCertificateExpiring": {"ottla_client_certificate_expiry_timestamp_seconds": "2597400x120"},
    "OttlaDelegationTokenExpiring": {"ottla_delegation_token_expiry_timestamp_seconds": "9000x120"},
    "OttlaMetadataLagging": {"kafka_server_brokermetadatametrics_last_applied_record_lag_ms": "9x60 1e6x60"},
    "OttlaUncleanablePartitions": {"kafka_log_logcleanermanager_uncleanable_partitions_count": "0x60 1x60"},
    "OttlaRemoteUploadsStuck": {'ottla_remote_copy_wait_seconds{topic="t"}': "30x60 30+60x60"},
    "OttlaRemoteReadsFailing": {
        'kafka_server_brokertopicmetrics_remotefetcherrors_total{topic="t"}': "0x57 1x2 1+9x60"
    },
    "OttlaSlowRequests": {"ottla_slow_request_kinds": "0x60 1x60"},
    "OttlaSlowDisk": {
        "ottla_disk_operation_duration_seconds_sum": "0+1x60 70+10x60",
        "ottla_disk_operation_duration_seconds_count": "0+100x121",
    },
    "OttlaSlowFollower": {'ottla_follower_delay_seconds{follower="3"}': "0.01x60 0.4x60"},
    "OttlaShardsDelayed": {"ottla_shard_delay_seconds": "0.001x60 0.3x60"},
    "OttlaShardsOverloaded": {
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent": "0.9x60 0.1x60"
    },
    "OttlaShardStalls": {"ottla_shard_longest_step_seconds": "0.01x56 2x1 0.01x1 2x60"},
    "OttlaNodeRestarting": {"process_start_time_seconds": "1x50 2x9 2+60x60", "ottla_build_info": "1x120"},
    "OttlaConsumerGroupLagGrowing": {f"kafka_consumergroup_lag_sum{GROUP}": "5x60 5+9x60"},
    "OttlaLeadersUnbalanced": {
        f'{REPLICAS}leadercount{{instance="a"}}': "39x60 40x60",
        f'{REPLICAS}leadercount{{instance="b"}}': "20x120",
    },
    "OttlaConsumerGroupStalled": {
        f"kafka_consumergroup_current_offset{GROUP}": "0+1x60 60x60",
        f"kafka_consumergroup_lag{GROUP}": "5x120",
        'kafka_consumergroup_members{consumergroup="g"}': "1x120",
    },
    "OttlaConsumerGroupNeverCommitted": {
        f"kafka_consumergroup_current_offset{GROUP}": "-1x120",
        f"kafka_topic_partition_oldest_offset{PARTITION}": "0x120",
        f"kafka_topic_partition_current_offset{PARTITION}": "0x60 5x60",
    },
    "OttlaConsumerGroupNearRetention": {
        f"kafka_consumergroup_lag{GROUP}": "200x60 950x60",
        f"kafka_topic_partition_oldest_offset{PARTITION}": "500+1x120",
        f"kafka_topic_partition_current_offset{PARTITION}": "1500+1x120",
    },
    "OttlaLateTransactions": {f"{REPLICAS}partitionswithlatetransactionscount": "0x60 1x60"},
    "OttlaMirrorFailed": {"ottla_mirror_failed_partitions": "0x60 1x60"},
    "OttlaMirrorBehind": {"ottla_mirror_lag_seconds": "1x60 1+60x60"},
    "OttlaTableStopped": {"ottla_table_stopped": "0x60 1x60"},
    # A change of leaders causes failures for a moment.
    "OttlaTableFailing": {"ottla_table_failing": "0x58 1x61"},
    "OttlaTableNearRetention": {"ottla_table_retention_risk": "0x60 1x60"},
    "OttlaBrokerWritesStopped": {
        f'{MESSAGES_IN}{{instance="a",topic="t"}}': "0+600x120",
        f'{MESSAGES_IN}{{instance="b",topic="t"}}': "0+600x100 60000x20",
        'kafka_topic_partition_current_offset{instance="a",topic="t",partition="0"}': "0+600x120",
        'kafka_topic_partition_current_offset{instance="b",topic="t",partition="1"}': "0+600x100 60000x20",
        # The leadership of this broker moves away in the healthy hour.
        f'{MESSAGES_IN}{{instance="c",topic="t"}}': "0+600x40 24000x80",
        'kafka_topic_partition_current_offset{instance="c",topic="t",partition="2"}': "0+600x40 stale",
    },
    "OttlaTopicIdle": {f"kafka_topic_partition_current_offset{PARTITION}": "0+1x100 100x20"},
}


def test_promtool_accepts_rules():
    promtool("check", "rules", "--lint-fatal", RULES)


@pytest.mark.parametrize("alert", FAULTS)
def test_only_this_alert_fires_and_only_under_its_fault(alert, tmp_path):
    firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
    sample = {"labels": f'{{alertname="{alert}"}}', "value": 1}
    case = {
        "interval": "1m",
        "input_series": [{"series": series, "values": values} for series, values in FAULTS[alert].items()],
        "promql_expr_test": [
            {"expr": firing, "eval_time": "60m", "exp_samples": []},
            {"expr": firing, "eval_time": "120m", "exp_samples": [sample]},
        ],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case]}))
    promtool("test", "rules", tmp_path / "test.yml")
