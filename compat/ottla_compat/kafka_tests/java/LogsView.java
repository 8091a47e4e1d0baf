package adapter;

import java.io.File;
import java.io.IOException;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsPartition;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsTopic;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.requests.ListOffsetsResponse;
import org.apache.kafka.server.IntegrationTestUtils;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** The view behind a {@code LogManager}: the node's directories, and the offsets of its logs. */
public final class LogsView {
    private final Node node;

    LogsView(Node node) {
        this.node = node;
    }

    public Collection<File> liveLogDirs() {
        return node.shared.brokerConfig().logDirs().stream()
                .map(name -> new File(name).getAbsoluteFile())
                .filter(File::isDirectory)
                .toList();
    }

    public Optional<UnifiedLog> getLog(TopicPartition partition) throws InterruptedException {
        // A log has no directory of its name between the two renames that end a move to another disk.
        Optional<File> directory = findDirectory(partition);
        while (directory.isEmpty() && isAssigned(partition)) {
            Await.until(partition + " has a directory", () ->
                    findDirectory(partition).isPresent() || !isAssigned(partition));
            directory = findDirectory(partition);
        }
        return directory.map(found -> StandIn.of(UnifiedLog.class, new Log(partition, found)));
    }

    public Optional<UnifiedLog> getLog(TopicPartition partition, boolean isFuture)
            throws InterruptedException {
        if (isFuture) {
            throw new NeedsInternals("a future log");
        }
        return getLog(partition);
    }

    private boolean isAssigned(TopicPartition partition) {
        return new ReplicasView(node).onlinePartition(partition).isDefined();
    }

    private Optional<File> findDirectory(TopicPartition partition) {
        return liveLogDirs().stream()
                .map(logDirectory -> new File(logDirectory, partition.toString()))
                .filter(File::isDirectory)
                .findFirst();
    }

    /** The view behind a {@code UnifiedLog}. */
    public final class Log {
        private final TopicPartition partition;
        private final File directory;

        private Log(TopicPartition partition, File directory) {
            this.partition = partition;
            this.directory = directory;
        }

        public File dir() {
            return directory;
        }

        public long logStartOffset() throws IOException {
            return listOffset(ListOffsetsRequest.EARLIEST_TIMESTAMP);
        }

        public long logEndOffset() throws IOException {
            return listOffset(ListOffsetsRequest.LATEST_TIMESTAMP);
        }

        public int numberOfSegments() {
            return directory.list((parent, name) -> name.endsWith(".log")).length;
        }

        /** With this replica id, a follower responds too, and the latest offset is the log's end. */
        private long listOffset(long timestamp) throws IOException {
            var wanted = new ListOffsetsPartition()
                    .setPartitionIndex(partition.partition())
                    .setTimestamp(timestamp);
            var topic = new ListOffsetsTopic().setName(partition.topic()).setPartitions(List.of(wanted));
            ListOffsetsRequest request = ListOffsetsRequest.Builder
                    .forReplica(ApiKeys.LIST_OFFSETS.latestVersion(), ListOffsetsRequest.DEBUGGING_REPLICA_ID)
                    .setTargetTimes(List.of(topic))
                    .build();

            int port = node.config.port(node.shared.brokerConfig().interBrokerListenerName().value());
            ListOffsetsResponse response = IntegrationTestUtils.connectAndReceive(request, port);
            var found = response.topics().get(0).partitions().get(0);
            Errors.forCode(found.errorCode()).maybeThrow();
            return found.offset();
        }
    }
}
