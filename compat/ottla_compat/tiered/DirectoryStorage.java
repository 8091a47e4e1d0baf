import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/**
 * A storage plug-in for Apache Kafka that keeps segments below the directory `rsm.config.root`, in the layout
 * of Aiven's plug-in without compression. It does not interpret the indexes, so that Kafka itself judges them.
 */
public final class DirectoryStorage implements RemoteStorageManager {
    private static final String LOG = ".log", INDEXES = ".indexes", MANIFEST = ".rsm-manifest";
    private static final int CHUNK_SIZE = 1 << 18;
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<IndexType, String> INDEX_NAMES = Map.of(
        IndexType.OFFSET, "offset",
        IndexType.TIMESTAMP, "timestamp",
        IndexType.PRODUCER_SNAPSHOT, "producerSnapshot",
        IndexType.LEADER_EPOCH, "leaderEpoch",
        IndexType.TRANSACTION, "transaction");

    private Path root;

    @Override
    public void configure(Map<String, ?> configs) {
        root = Path.of(configs.get("root").toString());
    }

    @Override
    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
        RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        try {
            int size = segment.segmentSizeInBytes();
            ObjectNode manifest = JSON.createObjectNode().put("version", "1").put("compression", false);
            manifest.putObject("chunkIndex").put("type", "fixed").put("originalFileSize", size)
                .put("originalChunkSize", CHUNK_SIZE).put("transformedChunkSize", CHUNK_SIZE)
                .put("finalTransformedChunkSize", (size - 1) % CHUNK_SIZE + 1);
            manifest.set("remoteLogSegmentMetadata", describe(segment));

            var joined = new ByteArrayOutputStream();
            ObjectNode positions = manifest.putObject("segmentIndexes").putNull("transaction");
            for (IndexType type : List.of(IndexType.OFFSET, IndexType.TIMESTAMP, IndexType.PRODUCER_SNAPSHOT,
                IndexType.LEADER_EPOCH, IndexType.TRANSACTION)) {
                byte[] index = index(data, type);
                if (index != null) {
                    positions.putObject(INDEX_NAMES.get(type)).put("position", joined.size()).put("size", index.length);
                    joined.write(index);
                }
            }
            put(path(segment, LOG), Files.readAllBytes(data.logSegment()));
            put(path(segment, INDEXES), joined.toByteArray());
            put(path(segment, MANIFEST), JSON.writeValueAsBytes(manifest));
            return Optional.empty();
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) throws RemoteStorageException {
        return fetchLogSegment(segment, start, segment.segmentSizeInBytes() - 1);
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last)
        throws RemoteStorageException {
        try {
            byte[] log = Files.readAllBytes(path(segment, LOG));
            if (log.length != segment.segmentSizeInBytes()) {
                throw new IOException("the object has " + log.length + " bytes: " + segment);
            }
            return new ByteArrayInputStream(log, start, last - start + 1);
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        try {
            JsonNode manifest = JSON.readTree(path(segment, MANIFEST).toFile());
            JsonNode index = manifest.required("segmentIndexes").required(INDEX_NAMES.get(type));
            if (index.isNull()) {
                throw new RemoteResourceNotFoundException("no " + type + " index: " + segment);
            }
            byte[] joined = Files.readAllBytes(path(segment, INDEXES));
            return new ByteArrayInputStream(joined, index.required("position").asInt(), index.required("size").asInt());
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) throws RemoteStorageException {
        try {
            for (String suffix : List.of(MANIFEST, INDEXES, LOG)) {
                Files.deleteIfExists(path(segment, suffix));
            }
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public void close() {
    }

    /** Returns the contents of an index, or `null` if the segment has none of this type. */
    private static byte[] index(LogSegmentData data, IndexType type) throws IOException {
        return switch (type) {
            case OFFSET -> Files.readAllBytes(data.offsetIndex());
            case TIMESTAMP -> Files.readAllBytes(data.timeIndex());
            case PRODUCER_SNAPSHOT -> Files.readAllBytes(data.producerSnapshotIndex());
            case TRANSACTION -> data.transactionIndex().isEmpty() ? null : Files.readAllBytes(data.transactionIndex().get());
            case LEADER_EPOCH -> {
                ByteBuffer epochs = data.leaderEpochIndex().duplicate();
                byte[] bytes = new byte[epochs.remaining()];
                epochs.get(bytes);
                yield bytes;
            }
        };
    }

    private static ObjectNode describe(RemoteLogSegmentMetadata segment) {
        var partition = segment.topicIdPartition();
        ObjectNode node = JSON.createObjectNode()
            .put("startOffset", segment.startOffset()).put("endOffset", segment.endOffset())
            .put("maxTimestampMs", segment.maxTimestampMs()).put("brokerId", segment.brokerId())
            .put("eventTimestampMs", segment.eventTimestampMs());
        node.set("segmentLeaderEpochs", JSON.valueToTree(segment.segmentLeaderEpochs()));
        node.putObject("remoteLogSegmentId").put("id", segment.remoteLogSegmentId().id().toString())
            .putObject("topicIdPartition").put("topicId", partition.topicId().toString())
            .putObject("topicPartition").put("topic", partition.topic()).put("partition", partition.partition());
        return node;
    }

    private Path path(RemoteLogSegmentMetadata segment, String suffix) {
        var partition = segment.topicIdPartition();
        return root.resolve(String.format("%s-%s/%d/%020d-%s%s", partition.topic(), partition.topicId(),
            partition.partition(), segment.startOffset(), segment.remoteLogSegmentId().id(), suffix));
    }

    /** Creates an object atomically, as an object store does, so that a kill leaves no partial one. */
    private void put(Path path, byte[] bytes) throws IOException {
        Files.createDirectories(path.getParent());
        Path temporary = Files.write(Files.createTempFile(root.getParent(), "upload", null), bytes);
        Files.move(temporary, path, StandardCopyOption.ATOMIC_MOVE);
    }
}
