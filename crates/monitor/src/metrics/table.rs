//! The table of all metrics. It defines [`Metric`] and generates docs/reference/metrics.md.
//!
//! A row has the variant, the type, the name, the labels, Kafka's JMX bean if there is one, and the help
//! text. Kafka's metrics have the names that Strimzi's rules for jmx_exporter give them. Ottla's own are
//! named `ottla_*`, and use seconds and bytes.

use super::definition::metrics;

metrics! {
    Node "Traffic" {
        BytesIn: Counter "kafka_server_brokertopicmetrics_bytesin_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec"
            "Bytes appended to leaders' logs. The series without `topic` is the total.";
        BytesOut: Counter "kafka_server_brokertopicmetrics_bytesout_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=BytesOutPerSec"
            "Bytes of records sent to consumers. The series without `topic` is the total.";
        MessagesIn: Counter "kafka_server_brokertopicmetrics_messagesin_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec"
            "Records appended to leaders' logs. The series without `topic` is the total.";
        TotalProduceRequests: Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=TotalProduceRequestsPerSec"
            "Appends, counted once for each partition of a request. The series without `topic` is the \
             total.";
        TotalFetchRequests: Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=TotalFetchRequestsPerSec"
            "Reads for consumers and followers, counted once for each partition of a request. The series \
             without `topic` is the total.";
        FailedProduceRequests: Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=FailedProduceRequestsPerSec"
            "Appends that failed with an unexpected error, such as an invalid record. The series without \
             `topic` is the total.";
        FailedFetchRequests: Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=FailedFetchRequestsPerSec"
            "Reads that failed with an unexpected error. The series without `topic` is the total.";
        BytesRejected: Counter "kafka_server_brokertopicmetrics_bytesrejected_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=BytesRejectedPerSec"
            "Bytes of batches that exceeded `max.message.bytes`. The series without `topic` is the total.";
        ReplicationBytesIn: Counter "kafka_server_brokertopicmetrics_replicationbytesin_total" []
            "kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesInPerSec"
            "Bytes of records received from leaders.";
        ReplicationBytesOut: Counter "kafka_server_brokertopicmetrics_replicationbytesout_total" []
            "kafka.server:type=BrokerTopicMetrics,name=ReplicationBytesOutPerSec"
            "Bytes of records sent to followers.";
        ReassignmentBytesIn: Counter "kafka_server_brokertopicmetrics_reassignmentbytesin_total" []
            "kafka.server:type=BrokerTopicMetrics,name=ReassignmentBytesInPerSec"
            "Bytes of records received for replicas that a reassignment adds.";
        ReassignmentBytesOut: Counter "kafka_server_brokertopicmetrics_reassignmentbytesout_total" []
            "kafka.server:type=BrokerTopicMetrics,name=ReassignmentBytesOutPerSec"
            "Bytes of records sent to replicas that a reassignment adds.";
        InvalidMessageCrcRecords: Counter "kafka_server_brokertopicmetrics_invalidmessagecrcrecords_total" []
            "kafka.server:type=BrokerTopicMetrics,name=InvalidMessageCrcRecordsPerSec"
            "Produced batches with a wrong checksum.";
        AppendConflicts: Counter "ottla_append_conflicts_total" []
            ""
            "Produced batches that were rejected because a condition did not hold.";
        RedeliveryDelayedRecords: Counter "kafka_server_sharegroupmetrics_redeliverydelayedrecordcount_total" []
            "kafka.server:type=ShareGroupMetrics,name=RedeliveryDelayedRecordCount"
            "Records of share groups that have begun a retry backoff (KIP-1395).";
        ExpiredRecords: Counter "ottla_share_expired_records_total" []
            ""
            "Records that share groups have dropped or dead-lettered because they had expired.";
        DroppedRecords: Counter "ottla_share_dropped_records_total" []
            ""
            "Records of share groups that were rejected, exhausted or expired, and got no dead letter.";
        DelayPendingRecords: Gauge "ottla_delay_pending_records" ["topic"]
            ""
            "Records that wait in the partitions of a delay topic that this broker leads.";
        DelayReleasedRecords: Counter "ottla_delay_released_records_total" ["topic"]
            ""
            "Records that those partitions have released since this broker has led them.";
        DelayLateSeconds: Gauge "ottla_delay_late_seconds" ["topic"]
            ""
            "Time since the first of their pending records was due, or 0.";
        MirrorLagRecords: Gauge "ottla_mirror_lag_records" ["mirror", "topic"]
            ""
            "Offsets that the partitions of a mirror topic that this broker leads lacked when their source last responded.";
        MirrorLagSeconds: Gauge "ottla_mirror_lag_seconds" ["mirror", "topic"]
            ""
            "Longest time since one of those partitions had all records of its source. A lost source loses that much.";
        MirrorFailedPartitions: Gauge "ottla_mirror_failed_partitions" ["mirror", "topic"]
            ""
            "Those partitions that are no longer mirrored, because their source was truncated, recreated or replaced.";
        MirrorCleanupHeldTopics: Gauge "ottla_mirror_cleanup_held_topics" ["mirror"]
            ""
            "Mirror topics to which this broker applies neither retention nor compaction, because their configs are not confirmed.";
        MirrorFetchedBytes: Counter "ottla_mirror_fetched_bytes_total" ["mirror"]
            ""
            "Bytes of records that this broker has fetched from the source of a mirror.";
        MirrorOffsetsAge: Gauge "ottla_mirror_offsets_age_seconds" ["mirror"]
            ""
            "Time since the group offsets of a mirror were synchronized. One broker reports it.";
        SchemaRejections: Counter "ottla_schema_rejections_total" []
            ""
            "Produced batches with a record that lacks a registered schema, or does not match it.";
        AuditCopiedEvents: Counter "ottla_audit_copied_events_total" []
            ""
            "Events that this node has copied from the metadata log to the audit topic, including gaps.";
        AuditCopiedGaps: Counter "ottla_audit_copied_gaps_total" []
            ""
            "Those that report missing events.";
        AuditCopyLag: Gauge "ottla_audit_copy_lag_seconds" []
            ""
            "Time since this node last had no event to copy; 0 unless it has that role.";
        TrashTopics: Gauge "ottla_trash_topics" []
            ""
            "Deleted topics that can be restored. Every controller reports the same number.";
        TrashPartitions: Gauge "ottla_trash_partitions" []
            ""
            "Their partitions, which ottla.trash.partitions.max limits.";
        RegistryVersions: Gauge "ottla_registry_versions" []
            ""
            "Versions of all subjects of the schema registry; 0 until its first use on this node.";
        RegistryMemoryBytes: Gauge "ottla_registry_memory_bytes" []
            ""
            "Their estimated memory, which ottla.registry.memory.max.bytes limits.";
        SchemaWorkers: Gauge "ottla_schema_workers" []
            ""
            "Worker processes that parse schemas and check payloads; 0 on an idle node.";
        SchemaWorkerWaiting: Gauge "ottla_schema_worker_waiting_calls" []
            ""
            "Calls that wait for a schema worker.";
        SchemaWorkerBusy: Counter "ottla_schema_worker_busy_seconds_total" []
            ""
            "Time that the schema workers have spent on calls.";
        SchemaWorkerFailures: Counter "ottla_schema_worker_failures_total" ["cause"]
            ""
            "Schema workers that have failed: by memory, stack, cpu or panic, or for an external cause.";
        SchemaWorkerUnavailable: Counter "ottla_schema_worker_unavailable_total" []
            ""
            "Operations that got a retriable error, because the schema workers were busy or kept failing.";
        SchemaWorkerRefused: Gauge "ottla_schema_worker_refused_inputs" []
            ""
            "Schemas and payloads that have exceeded a limit of a worker in the last ten minutes.";
        ApiResponses: Counter "ottla_http_responses_total" ["listener", "status"]
            ""
            "Responses of the listeners registry and rest, by the class of their status, such as 5xx.";
        RestProducedRecords: Counter "ottla_rest_produced_records_total" []
            ""
            "Records that were produced over HTTP.";
        RepairedRanges: Counter "ottla_repaired_ranges_total" []
            ""
            "Corrupt ranges of logs that were replaced with the batches of another replica.";
    }

    Node "Requests" {
        Requests: Counter "kafka_network_requestmetrics_requests_total" ["request", "version"]
            "kafka.network:type=RequestMetrics,name=RequestsPerSec"
            "Received requests. Fetch is also counted as FetchConsumer or FetchFollower.";
        Errors: Counter "kafka_network_requestmetrics_errors_total" ["request", "error"]
            "kafka.network:type=RequestMetrics,name=ErrorsPerSec"
            "Error codes in responses, including NONE. Responses above 128 KiB count only for Produce, \
             Fetch, ShareFetch and Metadata.";
        FailedRequests: Counter "ottla_failed_requests_total" ["fault"]
            ""
            "Requests of clients that failed, without the errors of ordinary operation. The fault is cluster, \
             client or denied.";
        TotalTimeMs: Quantiles "kafka_network_requestmetrics_totaltimems" ["request"]
            "kafka.network:type=RequestMetrics,name=TotalTimeMs"
            "Time from the start of a request to its response.";
        RequestQueueTimeMs: Quantiles "kafka_network_requestmetrics_requestqueuetimems" ["request"]
            "kafka.network:type=RequestMetrics,name=RequestQueueTimeMs"
            "Always 0, because the thread that reads a request also handles it.";
        LocalTimeMs: Quantiles "kafka_network_requestmetrics_localtimems" ["request"]
            "kafka.network:type=RequestMetrics,name=LocalTimeMs"
            "Time spent in the handler of a request.";
        RemoteTimeMs: Quantiles "kafka_network_requestmetrics_remotetimems" ["request"]
            "kafka.network:type=RequestMetrics,name=RemoteTimeMs"
            "Time that a request waited, for example for replication or for new records.";
        ResponseQueueTimeMs: Quantiles "kafka_network_requestmetrics_responsequeuetimems" ["request"]
            "kafka.network:type=RequestMetrics,name=ResponseQueueTimeMs"
            "Always 0, because the thread that handles a request also sends its response.";
        ResponseSendTimeMs: Quantiles "kafka_network_requestmetrics_responsesendtimems" ["request"]
            "kafka.network:type=RequestMetrics,name=ResponseSendTimeMs"
            "Always 0, because responses are sent in batches and not timed individually.";
        ThrottleTimeMs: Quantiles "kafka_network_requestmetrics_throttletimems" ["request"]
            "kafka.network:type=RequestMetrics,name=ThrottleTimeMs"
            "Time for which a quota muted the connection after a request.";
        FollowerDelay: Gauge "ottla_follower_delay_seconds" ["follower"]
            ""
            "Time until an in-sync follower confirms new records: the median of the led partitions with writes.";
        SchedulingDelay: Gauge "ottla_shard_delay_seconds" []
            ""
            "Mean time for which new work waits for the slowest shard, including pauses of the process.";
        SlowRequestKinds: Gauge "ottla_slow_request_kinds" []
            ""
            "Number of APIs whose latency is far above the usual one of this broker.";
        RequestDuration: Histogram "ottla_request_duration_seconds" ["request"]
            ""
            "Time from the start of a request to its response. A fetch counts only as FetchConsumer or \
             FetchFollower.";
        RequestQueueSize: Gauge "kafka_network_requestchannel_requestqueuesize" []
            "kafka.network:type=RequestChannel,name=RequestQueueSize"
            "Always 0, because the thread that reads a request also handles it.";
        ResponseQueueSize: Gauge "kafka_network_requestchannel_responsequeuesize" []
            "kafka.network:type=RequestChannel,name=ResponseQueueSize"
            "Always 0, because the thread that handles a request also sends its response.";
        PurgatorySize: Gauge "kafka_server_delayedoperationpurgatory_purgatorysize" ["delayedOperation"]
            "kafka.server:type=DelayedOperationPurgatory,name=PurgatorySize"
            "Number of delayed operations.";
        NetworkProcessorIdle: Gauge "kafka_network_socketserver_networkprocessoravgidle_percent" []
            "kafka.network:type=SocketServer,name=NetworkProcessorAvgIdlePercent"
            "Share of the last monitor interval in which the shards were idle, from 0 to 1.";
        RequestHandlerIdle: Gauge "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent" []
            "kafka.server:type=KafkaRequestHandlerPool,name=RequestHandlerAvgIdlePercent"
            "The same share, because shards are both the network threads and the request handlers.";
        ShardMessages: Counter "ottla_shard_messages_total" ["shard"]
            ""
            "Messages that a shard has sent to the node's other shards.";
        ShardCopiedBytes: Counter "ottla_shard_copied_bytes_total" ["shard"]
            ""
            "Bytes of produced records that a shard has copied for the shards of their partitions.";
        ShardBusy: Counter "ottla_shard_busy_seconds_total" ["shard"]
            ""
            "Time in which a shard's thread was working. An extra shard, the last, serves the controller listeners.";
        ShardLongestStep: Gauge "ottla_shard_longest_step_seconds" ["shard"]
            ""
            "The longest time that a shard spent on one request or task, in the last one to two minutes.";
    }

    Node "Connections" {
        ConnectionCount: Gauge "kafka_server_socket_server_metrics_connection_count"
            ["listener", "networkProcessor"]
            "kafka.server:type=socket-server-metrics"
            "Number of open connections. `networkProcessor` is the shard.";
        ConnectionCreation: Counter "kafka_server_socket_server_metrics_connection_creation_total"
            ["listener", "networkProcessor"]
            "kafka.server:type=socket-server-metrics"
            "Accepted connections.";
        FailedAuthentication: Counter "kafka_server_socket_server_metrics_failed_authentication_total"
            ["listener", "networkProcessor"]
            "kafka.server:type=socket-server-metrics"
            "Failed TLS handshakes and SASL logins.";
        ConnectionsSoftware: Gauge "kafka_server_socket_server_metrics_connections_software"
            ["listener", "networkProcessor", "clientSoftwareName", "clientSoftwareVersion"]
            "kafka.server:type=socket-server-metrics"
            "Number of open connections of one client library. Beyond 32 on a shard, the name is `other`.";
    }

    Node "Clients" {
        Clients: Gauge "ottla_clients" []
            ""
            "Number of connected clients, each with its own client id, principal or host. Other nodes and \
             consoles are not counted.";
        ThrottledClients: Gauge "ottla_clients_throttled" []
            ""
            "Number of clients that a quota has muted in the last twelve monitor intervals.";
        ClientThrottleTime: Counter "ottla_client_throttle_seconds_total" ["quota"]
            ""
            "Time for which a quota has muted connections, summed over the connections.";
        UsageBytes: Counter "ottla_usage_bytes_total" ["principal", "direction"]
            ""
            "Bytes of records that a principal has written (`in`) or read (`out`). Beyond 2,000 series, the \
             principal is `(other)`.";
        ConnectionProblems: Counter "ottla_connection_problems_total" ["kind"]
            ""
            "Failed logins and handshakes, invalid frames, and limited, waiting and short connections.";
        CertificateExpiry: Gauge "ottla_certificate_expiry_timestamp_seconds" []
            ""
            "Unix time at which the first certificate of a listener or of its CAs expires; `+Inf` without any.";
        ClientCertificateExpiry: Gauge "ottla_client_certificate_expiry_timestamp_seconds" []
            ""
            "Unix time at which the first certificate of a recent client expires; `+Inf` without any.";
        TokenExpiry: Gauge "ottla_delegation_token_expiry_timestamp_seconds" []
            ""
            "Unix time at which the first owner loses its last valid delegation token; `+Inf` without any.";
        TelemetryInstances: Gauge "ottla_telemetry_instances" []
            ""
            "Number of client instances whose pushed metrics the node keeps.";
        TelemetryPushes: Counter "ottla_telemetry_pushes_total" ["result"]
            ""
            "Pushes of client metrics that were `decoded`, `invalid`, or `dropped` at a limit.";
    }

    Node "Replicas" {
        LeaderCount: Gauge "kafka_server_replicamanager_leadercount" []
            "kafka.server:type=ReplicaManager,name=LeaderCount"
            "Number of partitions that this broker leads.";
        PartitionCount: Gauge "kafka_server_replicamanager_partitioncount" []
            "kafka.server:type=ReplicaManager,name=PartitionCount"
            "Number of replicas on this broker.";
        UnderReplicatedPartitions: Gauge "kafka_server_replicamanager_underreplicatedpartitions" []
            "kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions"
            "Number of led partitions with a replica outside the ISR.";
        UnderMinIsrPartitionCount: Gauge "kafka_server_replicamanager_underminisrpartitioncount" []
            "kafka.server:type=ReplicaManager,name=UnderMinIsrPartitionCount"
            "Number of led partitions whose ISR is smaller than `min.insync.replicas`.";
        AtMinIsrPartitionCount: Gauge "kafka_server_replicamanager_atminisrpartitioncount" []
            "kafka.server:type=ReplicaManager,name=AtMinIsrPartitionCount"
            "Number of led partitions whose ISR has exactly `min.insync.replicas` members.";
        OfflineReplicaCount: Gauge "kafka_server_replicamanager_offlinereplicacount" []
            "kafka.server:type=ReplicaManager,name=OfflineReplicaCount"
            "Number of offline replicas on this broker.";
        ReassigningPartitions: Gauge "kafka_server_replicamanager_reassigningpartitions" []
            "kafka.server:type=ReplicaManager,name=ReassigningPartitions"
            "Number of led partitions with a reassignment in progress.";
        PartitionsWithLateTransactionsCount: Gauge
            "kafka_server_replicamanager_partitionswithlatetransactionscount" []
            "kafka.server:type=ReplicaManager,name=PartitionsWithLateTransactionsCount"
            "Number of partitions with a transaction that is open for longer than \
             `transaction.max.timeout.ms` plus five minutes.";
        OldestTransactionAge: Gauge "ottla_oldest_open_transaction_age_seconds" []
            ""
            "Time for which the samples have shown the oldest open transaction of any replica, or 0.";
        ProducerIdCount: Gauge "kafka_server_replicamanager_produceridcount" []
            "kafka.server:type=ReplicaManager,name=ProducerIdCount"
            "Number of producer ids in the state of all replicas.";
        IsrShrinks: Counter "kafka_server_replicamanager_isrshrinks_total" []
            "kafka.server:type=ReplicaManager,name=IsrShrinksPerSec"
            "Removals from the ISR of a led partition, including those of fenced brokers by the controller.";
        IsrExpands: Counter "kafka_server_replicamanager_isrexpands_total" []
            "kafka.server:type=ReplicaManager,name=IsrExpandsPerSec"
            "Additions to the ISR of a led partition.";
        FailedIsrUpdates: Counter "kafka_server_replicamanager_failedisrupdates_total" []
            "kafka.server:type=ReplicaManager,name=FailedIsrUpdatesPerSec"
            "ISR changes that the controller rejected, or that timed out.";
        MaxLag: Gauge "kafka_server_replicafetchermanager_maxlag" ["clientId"]
            "kafka.server:type=ReplicaFetcherManager,name=MaxLag"
            "Largest lag of a follower on this broker, in records.";
        FailedPartitionsCount: Gauge "kafka_server_replicafetchermanager_failedpartitionscount" ["clientId"]
            "kafka.server:type=ReplicaFetcherManager,name=FailedPartitionsCount"
            "Number of followers that have stopped fetching after an error.";
        UnderMinIsr: Gauge "kafka_cluster_partition_underminisr" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=UnderMinIsr"
            "1 if this broker leads the partition and its ISR is smaller than `min.insync.replicas`.";
        AtMinIsr: Gauge "kafka_cluster_partition_atminisr" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=AtMinIsr"
            "1 if this broker leads the partition and its ISR has exactly `min.insync.replicas` members.";
        ReplicasCount: Gauge "kafka_cluster_partition_replicascount" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=ReplicasCount"
            "Number of replicas, or 0 on a follower.";
        UnderReplicated: Gauge "kafka_cluster_partition_underreplicated" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=UnderReplicated"
            "1 if this broker leads the partition and a replica is outside the ISR.";
        InSyncReplicasCount: Gauge "kafka_cluster_partition_insyncreplicascount" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=InSyncReplicasCount"
            "Size of the ISR, or 0 on a follower.";
        LastStableOffsetLag: Gauge "kafka_cluster_partition_laststableoffsetlag" ["topic", "partition"]
            "kafka.cluster:type=Partition,name=LastStableOffsetLag"
            "Number of offsets between the last stable offset and the high watermark.";
    }

    Node "Logs" {
        LogSize: Gauge "kafka_log_log_size" ["topic", "partition"]
            "kafka.log:type=Log,name=Size"
            "Size of the log in bytes, without its remote segments.";
        LogStartOffset: Gauge "kafka_log_log_logstartoffset" ["topic", "partition"]
            "kafka.log:type=Log,name=LogStartOffset"
            "First offset of the log.";
        LogEndOffset: Gauge "kafka_log_log_logendoffset" ["topic", "partition"]
            "kafka.log:type=Log,name=LogEndOffset"
            "Offset of the next record.";
        NumLogSegments: Gauge "kafka_log_log_numlogsegments" ["topic", "partition"]
            "kafka.log:type=Log,name=NumLogSegments"
            "Number of segments.";
        OfflineLogDirectoryCount: Gauge "kafka_log_logmanager_offlinelogdirectorycount" []
            "kafka.log:type=LogManager,name=OfflineLogDirectoryCount"
            "Number of offline log directories.";
        LogDirectoryOffline: Gauge "kafka_log_logmanager_logdirectoryoffline" ["logDirectory"]
            "kafka.log:type=LogManager,name=LogDirectoryOffline"
            "1 if the log directory is offline.";
        DiskSize: Gauge "ottla_disk_size_bytes" ["log_directory"]
            ""
            "Size of the log directory's file system, without the blocks that are reserved for root.";
        DiskFree: Gauge "ottla_disk_free_bytes" ["log_directory"]
            ""
            "Usable space on the log directory's file system.";
        DiskOperationDuration: Histogram "ottla_disk_operation_duration_seconds" ["log_directory", "operation"]
            ""
            "Duration of a `read`, `write` or `sync` of up to 4 MiB. The first 256 of each sample are timed.";
        DiskTimeUntilFull: Gauge "ottla_disk_time_until_full_seconds" ["log_directory"]
            ""
            "Time until produced records are rejected, or +Inf unless the free space keeps shrinking.";
        CorruptRanges: Gauge "ottla_corrupt_ranges" []
            ""
            "Number of known corrupt ranges in the node's logs.";
        ScrubbedBytes: Counter "ottla_scrubber_verified_bytes_total" []
            ""
            "Bytes of partition logs that the scrubber has found intact.";
        ScrubberCorruptSegments: Counter "ottla_scrubber_corrupt_segments_total" []
            ""
            "Segments that the scrubber has found corrupt, shortened or removed.";
        ScrubberFailedSegments: Gauge "ottla_scrubber_failed_segments" []
            ""
            "Segments that the disks failed to read in the scrubber's current or last pass.";
        ScrubberLastPass: Gauge "ottla_scrubber_last_pass_timestamp_seconds" []
            ""
            "Unix time at which the scrubber's last complete pass began, or 0 if none is known.";
        ScrubberOverdue: Gauge "ottla_scrubber_overdue" []
            ""
            "1 if the scrubber's current pass has taken longer than ottla.scrubber.interval.ms.";
        UncleanablePartitionsCount: Gauge "kafka_log_logcleanermanager_uncleanable_partitions_count"
            ["logDirectory"]
            "kafka.log:type=LogCleanerManager,name=uncleanable-partitions-count"
            "Number of partitions whose compaction has failed.";
        CleanerTimeSinceLastRunMs: Gauge "kafka_log_logcleanermanager_time_since_last_run_ms" []
            "kafka.log:type=LogCleanerManager,name=time-since-last-run-ms"
            "Time since the cleaner last looked for logs to compact.";
        DeadThreadCount: Gauge "kafka_log_logcleaner_deadthreadcount" []
            "kafka.log:type=LogCleaner,name=DeadThreadCount"
            "Always 0, because the failure of any thread ends the process.";
        LogFlushRateAndTimeMs: Quantiles "kafka_log_logflushstats_logflushrateandtimems" []
            "kafka.log:type=LogFlushStats,name=LogFlushRateAndTimeMs"
            "Duration of a flush of a log, including its wait for a disk thread.";
        LogFlushDuration: Histogram "ottla_log_flush_duration_seconds" []
            ""
            "Duration of a flush of a log, including its wait for a disk thread.";
    }

    Node "Tiered storage" {
        RemoteCopyRequests: Counter "kafka_server_brokertopicmetrics_remotecopyrequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyRequestsPerSec"
            "Uploads of segments, including failed ones.";
        RemoteCopyBytes: Counter "kafka_server_brokertopicmetrics_remotecopybytes_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyBytesPerSec"
            "Bytes of the uploaded segments.";
        RemoteCopyErrors: Counter "kafka_server_brokertopicmetrics_remotecopyerrors_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyErrorsPerSec"
            "Failed uploads.";
        RemoteFetchRequests: Counter "kafka_server_brokertopicmetrics_remotefetchrequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteFetchRequestsPerSec"
            "Reads of remote records for consumers, including failed ones and those from the cache.";
        RemoteFetchBytes: Counter "kafka_server_brokertopicmetrics_remotefetchbytes_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteFetchBytesPerSec"
            "Bytes of the records that those reads returned.";
        RemoteFetchErrors: Counter "kafka_server_brokertopicmetrics_remotefetcherrors_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteFetchErrorsPerSec"
            "Failed reads of remote records.";
        RemoteDeleteRequests: Counter "kafka_server_brokertopicmetrics_remotedeleterequests_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteRequestsPerSec"
            "Deletions of remote segments, including failed ones.";
        RemoteDeleteBytes: Counter "ottla_remote_deleted_bytes_total" ["topic"]
            ""
            "Bytes of the deleted remote segments.";
        RemoteDeleteErrors: Counter "kafka_server_brokertopicmetrics_remotedeleteerrors_total" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteErrorsPerSec"
            "Failed deletions of remote segments.";
        RemoteCopyLagBytes: Gauge "kafka_server_brokertopicmetrics_remotecopylagbytes" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagBytes"
            "Bytes of the closed segments of led partitions that are not uploaded yet.";
        RemoteCopyLagSegments: Gauge "kafka_server_brokertopicmetrics_remotecopylagsegments" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagSegments"
            "Number of those segments.";
        RemoteCopyWait: Gauge "ottla_remote_copy_wait_seconds" ["topic"]
            ""
            "The longest time for which the next upload of a led partition has been due or impossible, or \
             0. The series without `topic` is the maximum.";
        RemoteLogSizeBytes: Gauge "kafka_server_brokertopicmetrics_remotelogsizebytes" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeBytes"
            "Size of the remote segments of led partitions. Each offset counts once.";
        RemoteLogMetadataCount: Gauge "kafka_server_brokertopicmetrics_remotelogmetadatacount" ["topic"]
            "kafka.server:type=BrokerTopicMetrics,name=RemoteLogMetadataCount"
            "Number of those segments.";
        RemoteReaderQueueSize: Gauge "ottla_remote_reader_queue_size" []
            "org.apache.kafka.storage.internals.log:type=RemoteStorageThreadPool,\
             name=RemoteLogReaderTaskQueueSize"
            "Number of remote reads that are queued or running, up to `remote.log.reader.max.pending.tasks`.";
        RemoteCacheSize: Gauge "ottla_remote_cache_size_bytes" []
            ""
            "Size of the cache of remote records, up to `ottla.remote.cache.bytes`.";
        ServicesHeld: Gauge "ottla_remote_services_held" []
            ""
            "1 while the services of this broker wait for the end of a restore, and otherwise 0.";
    }

    Node "Iceberg tables" {
        TableLagRecords: Gauge "ottla_table_lag_records" ["topic"]
            ""
            "Offsets of a topic that its table lacks, up to the high watermarks. The leader of partition 0 reports all series of a table, and omits those that are unknown.";
        TableRows: Gauge "ottla_table_rows" ["topic"]
            ""
            "Rows in the table's current snapshot.";
        TableCommittedRows: Counter "ottla_table_committed_rows_total" ["topic"]
            ""
            "Rows that this broker has committed since it has become the table's writer.";
        TableErrorRows: Counter "ottla_table_error_rows_total" ["topic"]
            ""
            "Rows with a `kafka_error` that any broker has committed to the table.";
        TableFiles: Gauge "ottla_table_files" ["topic"]
            ""
            "Data files in the table's current snapshot.";
        TableSize: Gauge "ottla_table_size_bytes" ["topic"]
            ""
            "Size of those files.";
        TableLastCommitTime: Gauge "ottla_table_last_commit_timestamp_seconds" ["topic"]
            ""
            "Unix time of the table's last commit. A table without new records makes none.";
        TableCommitDuration: Gauge "ottla_table_commit_duration_seconds" ["topic"]
            ""
            "Duration of this broker's last commit, without the writing of the data files.";
        TableFailing: Gauge "ottla_table_failing" ["topic"]
            ""
            "1 if the table makes no progress because of an error, and otherwise 0. The broker keeps trying.";
        TableStopped: Gauge "ottla_table_stopped" ["topic"]
            ""
            "1 if the table waits for `ottla table resume`, and otherwise 0.";
        TableRetentionRisk: Gauge "ottla_table_retention_risk" ["topic"]
            ""
            "1 if retention may soon delete records that the table lacks, and otherwise 0.";
    }
    Node "Controller" {
        ActiveControllerCount: Gauge "kafka_controller_kafkacontroller_activecontrollercount" []
            "kafka.controller:type=KafkaController,name=ActiveControllerCount"
            "1 on the active controller, 0 on other controllers.";
        OfflinePartitionsCount: Gauge "kafka_controller_kafkacontroller_offlinepartitionscount" []
            "kafka.controller:type=KafkaController,name=OfflinePartitionsCount"
            "Number of partitions without a leader.";
        PreferredReplicaImbalanceCount: Gauge
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount" []
            "kafka.controller:type=KafkaController,name=PreferredReplicaImbalanceCount"
            "Number of partitions that their preferred replica does not lead.";
        ActiveBrokerCount: Gauge "kafka_controller_kafkacontroller_activebrokercount" []
            "kafka.controller:type=KafkaController,name=ActiveBrokerCount"
            "Number of unfenced brokers.";
        FencedBrokerCount: Gauge "kafka_controller_kafkacontroller_fencedbrokercount" []
            "kafka.controller:type=KafkaController,name=FencedBrokerCount"
            "Number of fenced brokers.";
        GlobalTopicCount: Gauge "kafka_controller_kafkacontroller_globaltopiccount" []
            "kafka.controller:type=KafkaController,name=GlobalTopicCount"
            "Number of topics in the cluster.";
        GlobalPartitionCount: Gauge "kafka_controller_kafkacontroller_globalpartitioncount" []
            "kafka.controller:type=KafkaController,name=GlobalPartitionCount"
            "Number of partitions in the cluster.";
        MetadataErrorCount: Gauge "kafka_controller_kafkacontroller_metadataerrorcount" []
            "kafka.controller:type=KafkaController,name=MetadataErrorCount"
            "Always 0, because a record that cannot be applied ends the process.";
        LastAppliedRecordOffset: Gauge "kafka_controller_kafkacontroller_lastappliedrecordoffset" []
            "kafka.controller:type=KafkaController,name=LastAppliedRecordOffset"
            "Offset of the last metadata record that this node and all its shards have applied, or -1.";
        LastAppliedRecordLagMs: Gauge "kafka_controller_kafkacontroller_lastappliedrecordlagms" []
            "kafka.controller:type=KafkaController,name=LastAppliedRecordLagMs"
            "Time since the last contact with the quorum's leader, or 0 on the leader. Before the node has \
             caught up, the age of its last metadata record.";
        UncleanLeaderElections: Counter "kafka_controller_controllerstats_uncleanleaderelections_total" []
            "kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec"
            "Unclean leader elections by this controller.";
        BalancerMoves: Counter "ottla_balancer_moves_total" []
            ""
            "Moves of replicas or leaders that the balancer has started in this controller's epoch.";
        BalancerPendingMoves: Gauge "ottla_balancer_pending_moves" []
            ""
            "Number of moves that are in progress or planned.";
        BalancerRemainingBytes: Gauge "ottla_balancer_remaining_bytes" []
            ""
            "Bytes that those moves have yet to copy.";
        EarlyFences: Counter "ottla_early_fences_total" []
            ""
            "Silent brokers that this controller has fenced before their sessions had expired.";
        FalseFences: Counter "ottla_false_fences_total" []
            ""
            "Early fences after which the same process has returned within its session timeout.";
        MetadataLogRepairs: Counter "ottla_metadata_log_repairs_total" []
            ""
            "Finished repairs of this node's metadata log or its snapshot.";
        EventQueueTimeMs: Quantiles "kafka_controller_controllereventmanager_eventqueuetimems" []
            "kafka.controller:type=ControllerEventManager,name=EventQueueTimeMs"
            "Upper bound of an input's wait for the control plane: the time since its queue was empty.";
        EventQueueProcessingTimeMs: Quantiles
            "kafka_controller_controllereventmanager_eventqueueprocessingtimems" []
            "kafka.controller:type=ControllerEventManager,name=EventQueueProcessingTimeMs"
            "Time in which the control plane handled an input.";
    }

    Node "Metadata quorum" {
        RaftCurrentState: Gauge "kafka_server_raftmetrics_current_state" ["current_state"]
            "kafka.server:type=raft-metrics"
            "1, with this node's role in the quorum as a label.";
        RaftCurrentLeader: Gauge "kafka_server_raftmetrics_current_leader" []
            "kafka.server:type=raft-metrics"
            "Node id of the quorum's leader, or -1 if it is unknown.";
        RaftCurrentEpoch: Gauge "kafka_server_raftmetrics_current_epoch" []
            "kafka.server:type=raft-metrics"
            "Epoch of the quorum.";
        RaftCurrentVote: Gauge "kafka_server_raftmetrics_current_vote" []
            "kafka.server:type=raft-metrics"
            "Node id that this node voted for in the epoch, or -1.";
        RaftHighWatermark: Gauge "kafka_server_raftmetrics_high_watermark" []
            "kafka.server:type=raft-metrics"
            "High watermark of the metadata log.";
        RaftLogEndOffset: Gauge "kafka_server_raftmetrics_log_end_offset" []
            "kafka.server:type=raft-metrics"
            "End offset of the metadata log.";
        RaftCommitLatencyAvg: Gauge "kafka_server_raftmetrics_commit_latency_avg" []
            "kafka.server:type=raft-metrics"
            "Recent average time from the append of a record to its commit on the leader, in milliseconds.";
        RaftAppendRecordsRate: Gauge "kafka_server_raftmetrics_append_records_rate" []
            "kafka.server:type=raft-metrics"
            "Records per second that this node recently appended as the leader.";
        RaftFetchRecordsRate: Gauge "kafka_server_raftmetrics_fetch_records_rate" []
            "kafka.server:type=raft-metrics"
            "Records per second that this node recently fetched from the leader.";
        RaftChannelIncomingBytes: Counter "kafka_server_raftchannelmetrics_incoming_byte_total" []
            "kafka.server:type=raft-channel-metrics"
            "Bytes of responses to this node's quorum requests.";
        RaftChannelOutgoingBytes: Counter "kafka_server_raftchannelmetrics_outgoing_byte_total" []
            "kafka.server:type=raft-channel-metrics"
            "Bytes of this node's quorum requests.";
        RaftChannelRequests: Counter "kafka_server_raftchannelmetrics_request_total" []
            "kafka.server:type=raft-channel-metrics"
            "Quorum requests that this node has sent.";
        RaftChannelResponses: Counter "kafka_server_raftchannelmetrics_response_total" []
            "kafka.server:type=raft-channel-metrics"
            "Responses to this node's quorum requests.";
        BrokerMetadataOffset: Gauge "kafka_server_brokermetadatametrics_last_applied_record_offset" []
            "kafka.server:type=broker-metadata-metrics"
            "Offset of the last metadata record that this node and all its shards have applied, or -1. The \
             node is up to date if that is the high watermark of the quorum's leader, minus 1.";
        BrokerMetadataLagMs: Gauge "kafka_server_brokermetadatametrics_last_applied_record_lag_ms" []
            "kafka.server:type=broker-metadata-metrics"
            "Time since the last contact with the quorum's leader, or 0 on the leader. Before the node has \
             caught up, the age of its last metadata record.";
        BrokerMetadataApplyErrors: Gauge "kafka_server_brokermetadatametrics_metadata_apply_error_count" []
            "kafka.server:type=broker-metadata-metrics"
            "Always 0, because a record that cannot be applied ends the process.";
    }

    Node "Group coordinator" {
        NumGroups: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroups" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroups"
            "Number of classic groups.";
        NumGroupsStable: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsstable" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsStable"
            "Number of classic groups in the state Stable.";
        NumGroupsEmpty: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsempty" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsEmpty"
            "Number of classic groups in the state Empty.";
        NumGroupsDead: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsdead" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsDead"
            "Number of classic groups in the state Dead.";
        NumGroupsPreparingRebalance: Gauge
            "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsPreparingRebalance"
            "Number of classic groups in the state PreparingRebalance.";
        NumGroupsCompletingRebalance: Gauge
            "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumGroupsCompletingRebalance"
            "Number of classic groups in the state CompletingRebalance.";
        NumOffsets: Gauge "kafka_coordinator_group_groupmetadatamanager_numoffsets" []
            "kafka.coordinator.group:type=GroupMetadataManager,name=NumOffsets"
            "Number of committed offsets.";
    }

    Node "Process" {
        ClockTrusted: Gauge "ottla_clock_trusted" []
            ""
            "1 if this node deletes and releases by its wall clock, and 0 while that is suspended.";
        ClockErrorSeconds: Gauge "ottla_clock_error_seconds" []
            ""
            "Time by which a suspect clock seems to be ahead; negative if it is behind, and otherwise 0.";
        BrokerState: Gauge "kafka_server_kafkaserver_brokerstate" []
            "kafka.server:type=KafkaServer,name=BrokerState"
            "1 while starting, 2 in recovery, 3 while running, 6 in controlled shutdown, 7 while stopping.";
        DiskReadBytes: Gauge "kafka_server_kafkaserver_linux_disk_read_bytes" []
            "kafka.server:type=KafkaServer,name=linux-disk-read-bytes"
            "Bytes that the process has read from disks.";
        DiskWriteBytes: Gauge "kafka_server_kafkaserver_linux_disk_write_bytes" []
            "kafka.server:type=KafkaServer,name=linux-disk-write-bytes"
            "Bytes that the process has written to disks.";
        AuditQueueEvents: Gauge "ottla_audit_queue_events" []
            ""
            "Audit events that wait for this node's write to partition 1 of `__ottla.audit`.";
        AuditQueueWritten: Counter "ottla_audit_queue_written_total" []
            ""
            "Audit events that this node has written to partition 1 of `__ottla.audit`.";
        AuditQueueDropped: Counter "ottla_audit_queue_dropped_total" []
            ""
            "Audit events that this node has dropped, because their tenant has used up its share of the queue.";
        BudgetUsed: Gauge "ottla_budget_used" ["budget"]
            ""
            "Usage of a budget that clients share. Its name ends with its unit.";
        BudgetLimit: Gauge "ottla_budget_limit" ["budget"]
            ""
            "Usage at which a budget refuses its largest user.";
        ProcessCpu: Counter "process_cpu_seconds_total" []
            ""
            "User and system CPU time.";
        ProcessOpenFds: Gauge "process_open_fds" []
            ""
            "Number of open file descriptors.";
        ProcessMaxFds: Gauge "process_max_fds" []
            ""
            "Maximum number of open file descriptors.";
        ProcessResidentMemory: Gauge "process_resident_memory_bytes" []
            ""
            "Resident memory.";
        ProcessVirtualMemory: Gauge "process_virtual_memory_bytes" []
            ""
            "Virtual memory.";
        ProcessStartTime: Gauge "process_start_time_seconds" []
            ""
            "Start of the process, as a Unix time.";
        BuildInfo: Gauge "ottla_build_info" ["version"]
            ""
            "1, with the version of Ottla as a label.";
    }

    Cluster "Brokers and topics, as in kafka_exporter" {
        Brokers: Gauge "kafka_brokers" []
            ""
            "Number of unfenced brokers.";
        BrokerInfo: Gauge "kafka_broker_info" ["id", "address"]
            ""
            "1 for each unfenced broker.";
        TopicPartitions: Gauge "kafka_topic_partitions" ["topic"]
            ""
            "Number of partitions.";
        TopicPartitionCurrentOffset: Gauge "kafka_topic_partition_current_offset" ["topic", "partition"]
            ""
            "High watermark.";
        TopicPartitionOldestOffset: Gauge "kafka_topic_partition_oldest_offset" ["topic", "partition"]
            ""
            "Log start offset.";
        TopicPartitionLeader: Gauge "kafka_topic_partition_leader" ["topic", "partition"]
            ""
            "Node id of the leader, or -1.";
        TopicPartitionReplicas: Gauge "kafka_topic_partition_replicas" ["topic", "partition"]
            ""
            "Number of replicas.";
        TopicPartitionInSyncReplica: Gauge "kafka_topic_partition_in_sync_replica" ["topic", "partition"]
            ""
            "Size of the ISR.";
        TopicPartitionLeaderIsPreferred: Gauge "kafka_topic_partition_leader_is_preferred"
            ["topic", "partition"]
            ""
            "1 if the preferred replica is the leader.";
        TopicPartitionUnderReplicated: Gauge "kafka_topic_partition_under_replicated_partition"
            ["topic", "partition"]
            ""
            "1 if a replica is outside the ISR.";
    }

    Cluster "Consumer groups, as in kafka_exporter" {
        ConsumerGroupCurrentOffset: Gauge "kafka_consumergroup_current_offset"
            ["consumergroup", "topic", "partition"]
            ""
            "Committed offset, or -1 without a commit.";
        ConsumerGroupLag: Gauge "kafka_consumergroup_lag" ["consumergroup", "topic", "partition"]
            ""
            "Number of offsets between the committed offset and the high watermark, or -1 without a commit.";
        ConsumerGroupCurrentOffsetSum: Gauge "kafka_consumergroup_current_offset_sum"
            ["consumergroup", "topic"]
            ""
            "Sum of the committed offsets.";
        ConsumerGroupLagSum: Gauge "kafka_consumergroup_lag_sum" ["consumergroup", "topic"]
            ""
            "Sum of the lags.";
        ConsumerGroupMembers: Gauge "kafka_consumergroup_members" ["consumergroup"]
            ""
            "Number of members.";
    }

    Cluster "Lag in time, and rebalances" {
        GroupLagSeconds: Gauge "ottla_group_lag_seconds" ["group", "topic"]
            ""
            "Age of the oldest record of the topic that the group has not read, or 0 without lag.";
        GroupRebalances: Counter "ottla_group_rebalances_total" ["group"]
            ""
            "Rebalances since this node became the group's coordinator.";
        ConsumerGroupLagSeconds: Gauge "kafka_consumergroup_group_lag_seconds" ["group", "topic", "partition"]
            ""
            "Age of the first unread record, under the name of kafka-lag-exporter.";
        ConsumerGroupMaxLagSeconds: Gauge "kafka_consumergroup_group_max_lag_seconds" ["group"]
            ""
            "Age of the group's oldest unread record, under the name of kafka-lag-exporter.";
        ConsumerLagMillis: Gauge "kafka_consumer_lag_millis" ["consumergroup", "topic", "partition"]
            ""
            "Age of the first unread record in milliseconds, under the name that Grafana's dashboards read.";
    }

    Node "Scrapes" {
        ScrapeOmittedSeries: Gauge "ottla_scrape_omitted_series" []
            ""
            "Number of series that are missing from this response, because it has reached 256 MiB.";
    }

    Cluster "Only in /metrics/cluster" {
        ClusterScrapeMissingBrokers: Gauge "ottla_cluster_scrape_missing_brokers" []
            ""
            "Number of unfenced brokers whose series are missing from this response.";
    }
}
