# Alert rules for Ottla. They assume one scrape job for each cluster; see deploy/README.md.
groups:
  - name: ottla-availability
    rules:
      - alert: OttlaOfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: Start the brokers of their replicas. The log line "partition offline" names them.
          runbook: docs/guide/troubleshooting.md#partitions-are-offline

      - alert: OttlaNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers instead of one"
          description: Leaders cannot fail over. Check that a majority of the controllers is reachable.
          runbook: docs/guide/troubleshooting.md#there-is-no-active-controller

      - alert: OttlaUnderMinIsrPartitions
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are below min.insync.replicas"
          description: They reject records with acks=all. Start or repair the brokers of their other replicas.
          runbook: docs/guide/troubleshooting.md#replicas-are-out-of-sync

      - alert: OttlaUnderReplicatedPartitions
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} are under-replicated"
          description: A follower is down or slow. `ottla diagnose` names it.
          runbook: docs/guide/troubleshooting.md#replicas-are-out-of-sync

      - alert: OttlaNodeDown
        # Selects the targets that have been Ottla nodes, whatever the name of their job.
        expr: up == 0 and on (job, instance) last_over_time(ottla_build_info[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check the process, its log and ottla.http.listener.
          runbook: docs/guide/troubleshooting.md#a-node-is-down

      - alert: OttlaNodeRestarting
        expr: changes(process_start_time_seconds[15m]) > 2 and on (job, instance) ottla_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes"
          description: Read the last lines before each "node starting" in its log, and check its memory limit.
          runbook: docs/guide/troubleshooting.md#a-node-keeps-crashing

  - name: ottla-replication
    rules:
      - alert: OttlaUncleanLeaderElection
        expr: sum by (job) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has elected a leader that may lack committed records"
          description: The log line "unclean leader election" names the partition.
          runbook: docs/guide/troubleshooting.md#partitions-are-offline

      - alert: OttlaIsrFlapping
        # The restart of a broker changes ISRs only once, so it is out of the range before `for` has passed.
        expr: >-
          rate(kafka_server_replicamanager_isrshrinks_total[5m])
          + rate(kafka_server_replicamanager_isrexpands_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The ISRs of {{ $labels.instance }} keep changing
          description: A follower's disk, network or CPU is overloaded. The log line "ISR shrank" names it.
          runbook: docs/guide/troubleshooting.md#replicas-are-out-of-sync

      - alert: OttlaPreferredReplicaImbalance
        expr: max by (job) (kafka_controller_kafkacontroller_preferredreplicaimbalancecount) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are not led by their preferred replica"
          description: Check that all brokers run, and that auto.leader.rebalance.enable is true.
          runbook: docs/guide/troubleshooting.md#the-cluster-is-unbalanced

      - alert: OttlaLeadersUnbalanced
        expr: >-
          max by (job) (kafka_server_replicamanager_leadercount)
          >= 2 * min by (job) (kafka_server_replicamanager_leadercount)
          and max by (job) (kafka_server_replicamanager_leadercount)
          >= 10 + min by (job) (kafka_server_replicamanager_leadercount)
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "A broker of {{ $labels.job }} leads {{ $value }} partitions, at least twice as many as another"
          description: That broker carries more of the load. `ottla diagnose` has the command that spreads it.
          runbook: docs/guide/troubleshooting.md#the-cluster-is-unbalanced

      - alert: OttlaMetadataLagging
        # An invalid record ends the process, so a node's metadata can be late, but has no errors to count.
        expr: kafka_server_brokermetadatametrics_last_applied_record_lag_ms > 60000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has applied no metadata for a minute"
          description: Check its connection to the active controller, and the disk of its metadata log.
          runbook: docs/guide/troubleshooting.md#there-is-no-active-controller

  - name: ottla-resources
    rules:
      - alert: OttlaLogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} are offline"
          description: The log line "log directory failed" has the error. Repair the disk, then restart.
          runbook: docs/guide/troubleshooting.md#a-disk-has-failed-or-is-missing

      - alert: OttlaDiskAlmostFull
        # The default of ottla.disk.warning.percent, from which `ottla diagnose` names the largest topics.
        expr: ottla_disk_free_bytes / ottla_disk_size_bytes <= 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free
          description: Lower the retention of the largest topics, move replicas, or enlarge the disk.
          runbook: docs/guide/troubleshooting.md#a-disk-is-full

      - alert: OttlaDiskFillingUp
        expr: >-
          predict_linear(ottla_disk_free_bytes[1h], 6 * 3600) < 0
          and ottla_disk_free_bytes / ottla_disk_size_bytes < 0.5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A disk of {{ $labels.instance }} will be full within six hours
          description: Lower the retention of the fastest growing topics, move replicas, or enlarge the disk.
          runbook: docs/guide/troubleshooting.md#a-disk-is-full

      - alert: OttlaUncleanablePartitions
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} logs on {{ $labels.instance }} cannot be compacted, and keep growing"
          description: The log line "compaction failed" has the error. Stop the node and run `ottla doctor`.
          runbook: docs/guide/troubleshooting.md#a-file-is-corrupt

      - alert: OttlaRemoteUploadsStuck
        expr: ottla_remote_copy_wait_seconds{topic!=""} > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "An upload of {{ $labels.topic }} has waited for {{ $value | humanizeDuration }}"
          description: Segments stay on the disks until they are uploaded. `ottla diagnose` has the cause.
          runbook: docs/guide/troubleshooting.md#uploads-are-stuck

      - alert: OttlaRemoteReadsFailing
        expr: rate(kafka_server_brokertopicmetrics_remotefetcherrors_total{topic!=""}[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read remote records of {{ $labels.topic }}"
          description: The log line "remote read failed" has the error. Check the object store.
          runbook: docs/guide/troubleshooting.md#remote-reads-fail

      - alert: OttlaSlowRequests
        expr: ottla_slow_request_kinds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} responds much more slowly than usual"
          description: "`ottla diagnose` names the requests, and the cause if it is known."
          runbook: docs/guide/troubleshooting.md#requests-are-slow

      - alert: OttlaSlowDisk
        expr: >-
          rate(ottla_disk_operation_duration_seconds_sum[5m])
          / rate(ottla_disk_operation_duration_seconds_count[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.operation }} in {{ $labels.log_directory }} of {{ $labels.instance }} is slow"
          description: "Writes with acks=all wait for the slowest disk of the ISR. Check the device."
          runbook: docs/guide/troubleshooting.md#requests-are-slow

      - alert: OttlaSlowFollower
        expr: ottla_follower_delay_seconds > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.follower }} copies the records of {{ $labels.instance }} slowly"
          description: "It is still in the ISR, so consumers and writes with acks=all wait for it."
          runbook: docs/guide/troubleshooting.md#requests-are-slow

      - alert: OttlaShardsDelayed
        expr: ottla_shard_delay_seconds > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests wait {{ $value | humanizeDuration }} for the shards of {{ $labels.instance }}"
          description: "The broker is overloaded, or its process does not get a CPU."
          runbook: docs/guide/troubleshooting.md#a-broker-is-overloaded

      - alert: OttlaShardsOverloaded
        expr: avg_over_time(kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent[5m]) < 0.4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The shards of {{ $labels.instance }} are idle for only {{ $value | humanizePercentage }}
          description: Raise ottla.shard.count if the machine has free cores, or add brokers.
          runbook: docs/guide/troubleshooting.md#a-broker-is-overloaded

      - alert: OttlaShardStalls
        # One slow step is reported for at most two minutes, so only repeated ones fire the alert.
        expr: max by (job, instance) (ottla_shard_longest_step_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A shard of {{ $labels.instance }} keeps stalling, for up to {{ $value | humanizeDuration }}
          description: The log line "slow step" names the work. Check disk latency, swapping and CPU limits.
          runbook: docs/guide/troubleshooting.md#a-broker-is-overloaded

  - name: ottla-clients
    rules:
      - alert: OttlaConsumerGroupLag
        # The sum drops `instance`, so that the alert stays when the group's coordinator moves.
        expr: sum by (job, consumergroup, topic) (kafka_consumergroup_lag > 0) > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value }} records behind on {{ $labels.topic }}"
          description: "`ottla diagnose` shows whether the group is stalled, slow or rebalancing."
          runbook: docs/guide/troubleshooting.md#a-group-falls-behind

      - alert: OttlaConsumerGroupLagGrowing
        expr: delta(sum by (job, consumergroup, topic) (kafka_consumergroup_lag_sum)[5m:1m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The lag of {{ $labels.consumergroup }} on {{ $labels.topic }} keeps growing
          description: The group reads more slowly than the producers write. Add members or speed them up.
          runbook: docs/guide/troubleshooting.md#a-group-falls-behind

      - alert: OttlaConsumerGroupStalled
        expr: >-
          count by (job, consumergroup, topic) (
            changes(kafka_consumergroup_current_offset[5m]) == 0
            and min_over_time(kafka_consumergroup_lag[5m]) > 0
          ) and on (job, consumergroup) kafka_consumergroup_members > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} makes no progress in {{ $value }} partitions of {{ $labels.topic }}"
          description: "`ottla diagnose` names the member and the record, with the commands to show and skip it."
          runbook: docs/guide/troubleshooting.md#a-group-is-stalled

      - alert: OttlaConsumerGroupNeverCommitted
        # The offset is -1 for an assigned partition without a commit, and the other lag alerts cannot fire.
        expr: >-
          max by (job, consumergroup, topic) (kafka_consumergroup_current_offset) < 0
          and on (job, topic) kafka_topic_partition_current_offset > kafka_topic_partition_oldest_offset
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} has never committed an offset of {{ $labels.topic }}"
          description: Its members may fail on their first record. `ottla diagnose` names it.
          runbook: docs/guide/troubleshooting.md#a-group-is-stalled

      - alert: OttlaConsumerGroupNearRetention
        # Retention has begun to delete records, and 90 % of the remaining ones are unread.
        expr: >-
          max by (job, consumergroup, topic) (
            (kafka_consumergroup_lag > 100) / on (job, topic, partition) group_left ()
            max by (job, topic, partition) (
              kafka_topic_partition_current_offset - (kafka_topic_partition_oldest_offset > 0) > 0
            )
          ) > 0.9
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.consumergroup }} is about to lose unread records of {{ $labels.topic }}"
          description: Raise the topic's retention until the group has caught up.
          runbook: docs/guide/troubleshooting.md#retention-deletes-unread-records

      - alert: OttlaRequestsFailing
        expr: rate(ottla_failed_requests_total{fault="cluster"}[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} keeps failing the requests of clients"
          description: Run `ottla diagnose` for the error, the topics and the clients.
          runbook: docs/guide/troubleshooting.md#requests-fail

      - alert: OttlaRequestsRejected
        expr: rate(ottla_failed_requests_total{fault!="cluster"}[2m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps receiving invalid or unauthorized requests"
          description: An application may be losing records. `ottla diagnose` names it.
          runbook: docs/guide/troubleshooting.md#requests-fail

      - alert: OttlaLateTransactions
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have a hanging transaction"
          description: It blocks read_committed consumers and compaction. `ottla diagnose` names the producer.
          runbook: docs/guide/troubleshooting.md#a-transaction-hangs

      - alert: OttlaBrokerWritesStopped
        # Only a leader reports offsets, so the last condition excludes a broker whose leadership has moved.
        expr: >-
          rate(kafka_server_brokertopicmetrics_messagesin_total{topic!~"|__.*"}[2m]) == 0
          and rate(kafka_server_brokertopicmetrics_messagesin_total[1h]) > 1
          and on (job, topic) rate(kafka_server_brokertopicmetrics_messagesin_total[2m]) > 1
          and on (job, instance, topic) kafka_topic_partition_current_offset
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} no longer receives the writes to {{ $labels.topic }}"
          description: Other brokers still do. `ottla diagnose` names the clients that seem unable to reach it.
          runbook: docs/guide/troubleshooting.md#writes-have-stopped

      - alert: OttlaTopicIdle
        # Only for topics that had traffic before, so that unused topics do not fire forever.
        expr: >-
          sum by (job, topic) (changes(kafka_topic_partition_current_offset{topic!~"__.*"}[10m])) == 0
          and sum by (job, topic) (changes(kafka_topic_partition_current_offset[1h])) > 10
        for: 1m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.topic }} has received no records for 10 minutes"
          description: Check its producers, and search the log for "request rejected".
          runbook: docs/guide/troubleshooting.md#writes-have-stopped

  - name: ottla-connections
    rules:
      - alert: OttlaConnectionsFailing
        expr: >-
          sum by (job, kind) (increase(ottla_connection_problems_total{kind!="connection_churn"}[5m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Clients keep failing to connect ({{ $labels.kind }})
          description: "`ottla client list` names the clients and the reasons."
          runbook: docs/guide/troubleshooting.md#a-client-cannot-connect

      - alert: OttlaCertificateExpiring
        expr: >-
          ottla_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within 30 days
          description: "`ottla diagnose` names the certificate and its listeners."
          runbook: docs/guide/troubleshooting.md#a-credential-expires

      - alert: OttlaClientCertificateExpiring
        expr: >-
          min by (job) (ottla_client_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A client's certificate expires within 30 days
          description: "`ottla diagnose` names the client."
          runbook: docs/guide/troubleshooting.md#a-credential-expires

      - alert: OttlaDelegationTokenExpiring
        expr: >-
          min by (job) (ottla_delegation_token_expiry_timestamp_seconds) - time() < 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A user's last delegation token expires within an hour
          description: "`ottla diagnose` names its owner."
          runbook: docs/guide/troubleshooting.md#a-credential-expires

  - name: ottla-mirrors
    rules:
      - alert: OttlaMirrorFailed
        expr: sum by (job, mirror, topic) (ottla_mirror_failed_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The mirror {{ $labels.mirror }} has stopped copying {{ $labels.topic }}
          description: The copy keeps its records. `ottla mirror status` shows the cause and the remedy.
          runbook: docs/guide/troubleshooting.md#a-mirror-has-failed-or-is-behind

      - alert: OttlaMirrorBehind
        # The lag in seconds also grows while the source is unreachable, unlike that in records.
        expr: max by (job, mirror) (ottla_mirror_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source
          description: A lost source would lose that much. `ottla mirror status` shows the cause.
          runbook: docs/guide/troubleshooting.md#a-mirror-has-failed-or-is-behind

  - name: ottla-tables
    rules:
      - alert: OttlaTableStopped
        expr: max by (job, topic) (ottla_table_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The table of {{ $labels.topic }} has stopped, and waits for a decision
          description: The table keeps its rows. `ottla table resume TOPIC` shows the cause and the choices.
          runbook: docs/guide/troubleshooting.md#a-table-has-stopped-or-is-behind

      - alert: OttlaTableFailing
        expr: max by (job, topic) (ottla_table_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The table of {{ $labels.topic }} makes no progress
          description: Its broker keeps trying. `ottla table status` shows the error.
          runbook: docs/guide/troubleshooting.md#a-table-has-stopped-or-is-behind

      - alert: OttlaTableNearRetention
        expr: max by (job, topic) (ottla_table_retention_risk) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Retention may soon delete records of {{ $labels.topic }} that its table lacks
          description: Raise the topic's retention. `ottla table status` shows why the table is behind.
          runbook: docs/guide/troubleshooting.md#a-table-has-stopped-or-is-behind
