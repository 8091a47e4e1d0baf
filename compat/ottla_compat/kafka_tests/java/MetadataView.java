package adapter;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import kafka.server.SharedServer;
import org.apache.kafka.common.metadata.AbortTransactionRecord;
import org.apache.kafka.common.metadata.BeginTransactionRecord;
import org.apache.kafka.common.metadata.EndTransactionRecord;
import org.apache.kafka.common.metadata.NoOpRecord;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.server.common.KRaftVersion;

/**
 * The metadata that one node has applied. Kafka's classes replay the node's own metadata log, up to the
 * offset that the node reports. So a test that sees a change here can rely on its effect in that node.
 *
 * <p>Snapshots are not read, so the view is wrong for a node whose log does not begin at offset 0.
 */
final class MetadataView {
    private static final Set<Class<?>> RECORDS_WITHOUT_STATE = Set.of(
            NoOpRecord.class,
            BeginTransactionRecord.class,
            EndTransactionRecord.class,
            AbortTransactionRecord.class);

    private record Change(long offset, ApiMessage message) {}

    final File directory;

    private final int httpPort;
    private final KRaftMetadataCache cache;

    /** Offset of the last change that {@link #cache} contains, or -1. */
    private long replayedOffset = -1;

    MetadataView(SharedServer shared, int httpPort) {
        this.directory = new File(shared.brokerConfig().metadataLogDir(), "__cluster_metadata-0");
        this.httpPort = httpPort;
        this.cache = new KRaftMetadataCache(shared.nodeId(), () -> KRaftVersion.KRAFT_VERSION_0);
    }

    /** Returns the cache, after replaying what the node has applied since the last call. */
    synchronized KRaftMetadataCache cache() {
        List<Change> changes = readNewChanges();
        if (changes.isEmpty()) {
            return cache;
        }

        long appliedOffset = NodeMetrics.scrape(httpPort).appliedMetadataOffset();
        MetadataDelta delta = new MetadataDelta.Builder().setImage(cache.currentImage()).build();
        for (Change change : changes) {
            if (change.offset() <= appliedOffset) {
                delta.replay(change.message());
                replayedOffset = change.offset();
            }
        }
        cache.setImage(delta.apply(new MetadataProvenance(replayedOffset, 0, 0, true)));
        return cache;
    }

    MetadataImage image() {
        return cache().currentImage();
    }

    /** Returns the offset of the last change in the node's log, whether or not it is applied. */
    synchronized long lastWrittenOffset() {
        return readNewChanges().stream().mapToLong(Change::offset).max().orElse(replayedOffset);
    }

    /** Returns {@code true} if the node has applied the change at {@code offset}. */
    synchronized boolean hasApplied(long offset) {
        cache();
        return replayedOffset >= offset;
    }

    /** Reads the changes after {@link #replayedOffset}. They are not kept, as the node may truncate them. */
    private List<Change> readNewChanges() {
        List<Change> changes = new ArrayList<>();
        for (File segment : segments()) {
            for (RecordBatch batch : read(segment).batches()) {
                if (batch.isControlBatch() || batch.lastOffset() <= replayedOffset) {
                    continue;
                }

                // The node may be writing this batch.
                if (!batch.isValid()) {
                    return changes;
                }
                batch.forEach(record -> addIfNewChange(changes, record));
            }
        }
        return changes;
    }

    private void addIfNewChange(List<Change> changes, Record record) {
        var input = new ByteBufferAccessor(record.value());
        ApiMessage message = MetadataRecordSerde.INSTANCE.read(input, record.valueSize()).message();
        if (record.offset() > replayedOffset && !RECORDS_WITHOUT_STATE.contains(message.getClass())) {
            changes.add(new Change(record.offset(), message));
        }
    }

    private List<File> segments() {
        File[] files = directory.listFiles((parent, name) -> name.endsWith(".log"));
        return files == null ? List.of() : Arrays.stream(files).sorted().toList();
    }

    private static MemoryRecords read(File segment) {
        try {
            return MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(segment.toPath())));
        } catch (NoSuchFileException deleted) {
            return MemoryRecords.EMPTY;
        } catch (IOException failed) {
            throw new UncheckedIOException(failed);
        }
    }
}
