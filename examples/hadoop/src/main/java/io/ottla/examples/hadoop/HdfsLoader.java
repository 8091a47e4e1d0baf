package io.ottla.examples.hadoop;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.hadoop.conf.Configured;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.LongWritable;
import org.apache.hadoop.io.SequenceFile;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.util.Tool;
import org.apache.hadoop.util.ToolRunner;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A loader that copies a topic into a directory of HDFS exactly once, as SequenceFiles of offset and value.
 *
 * <p>A file is written in a staging directory and committed by a rename to a name that contains its offset
 * range. That one atomic operation publishes the data and records the progress, so a crash cannot separate
 * them. The loader therefore commits no offsets to Kafka.
 */
public final class HdfsLoader extends Configured implements Tool {
    /** The setting for the maximum number of records in a file. */
    static final String MAX_RECORDS = "loader.file.max.records";
    /** The setting for the time after which a file is committed although it is not full. */
    static final String MAX_AGE_SECONDS = "loader.file.max.age.seconds";
    /** The directory of uncommitted files. MapReduce skips names that start with an underscore. */
    static final String STAGING = "_staging";

    private final Map<Integer, OpenFile> openFiles = new HashMap<>();
    private FileSystem hdfs;
    private Path directory;
    private Path staging;

    public static void main(String[] args) throws Exception {
        System.exit(ToolRunner.run(new HdfsLoader(), args));
    }

    @Override
    public int run(String[] args) throws IOException {
        long maxRecords = getConf().getLong(MAX_RECORDS, 1_000_000);
        Duration maxAge = Duration.ofSeconds(getConf().getLong(MAX_AGE_SECONDS, 600));
        if (args.length != 3 || maxRecords < 1 || maxAge.isNegative()) {
            System.err.printf("Usage: HdfsLoader [-D %s=N] [-D %s=N] BOOTSTRAP_SERVER TOPIC DIRECTORY%n",
                    MAX_RECORDS, MAX_AGE_SECONDS);
            return 2;
        }
        String topic = args[1];
        directory = new Path(args[2]);
        hdfs = directory.getFileSystem(getConf());

        Map<String, Object> config = Map.of(
                "bootstrap.servers", args[0],
                "isolation.level", "read_committed",
                "allow.auto.create.topics", false,
                // Fail instead of leaving a gap if retention has deleted records that are not in HDFS yet.
                "auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            fenceOtherLoaders();
            while (true) {
                assignNewPartitions(consumer, topic);
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(500))) {
                    OpenFile file = openFiles.get(record.partition());
                    if (file == null) {
                        file = new OpenFile(record.partition(), record.offset());
                        openFiles.put(record.partition(), file);
                    }
                    file.append(record);
                    if (file.records >= maxRecords) {
                        commit(file);
                    }
                }
                for (OpenFile file : List.copyOf(openFiles.values())) {
                    if (file.created.plus(maxAge).isBefore(Instant.now())) {
                        commit(file);
                    }
                }
            }
        }
    }

    /**
     * Deletes the staging directories of earlier loaders. This discards their uncommitted files, and a loader
     * that is still running can neither create nor rename a file afterward. It must precede the listing of
     * the committed files, which could otherwise miss that loader's last commit.
     */
    private void fenceOtherLoaders() throws IOException {
        staging = new Path(new Path(directory, STAGING), UUID.randomUUID().toString());
        hdfs.mkdirs(staging);
        for (FileStatus other : hdfs.listStatus(staging.getParent())) {
            if (!other.getPath().getName().equals(staging.getName())) {
                hdfs.delete(other.getPath(), true);
            }
        }
    }

    /** Starts each partition that is not assigned yet after the last offset that it has in HDFS. */
    private void assignNewPartitions(Consumer<?, ?> consumer, String topic) throws IOException {
        List<TopicPartition> all = consumer.partitionsFor(topic).stream()
                .map(info -> new TopicPartition(topic, info.partition()))
                .toList();
        if (all.isEmpty()) {
            throw new IOException("topic " + topic + " does not exist; create it first");
        }
        List<TopicPartition> added = all.stream().filter(p -> !consumer.assignment().contains(p)).toList();
        if (added.isEmpty()) {
            return;
        }
        Map<Integer, Long> nextOffsets = new HashMap<>();
        for (FileStatus file : hdfs.listStatus(directory, path -> !path.getName().startsWith("_"))) {
            OffsetRange range = OffsetRange.of(file.getPath());
            nextOffsets.merge(range.partition(), range.last() + 1, Math::max);
        }
        consumer.assign(all);
        for (TopicPartition partition : added) {
            Long next = nextOffsets.get(partition.partition());
            if (next == null) {
                consumer.seekToBeginning(List.of(partition));
            } else {
                consumer.seek(partition, next);
            }
        }
    }

    private void commit(OpenFile file) throws IOException {
        // The data must be on disk before its name marks the offsets as loaded.
        file.writer.close();
        file.stream.hsync();
        file.stream.close();
        Path target = new Path(directory, new OffsetRange(file.partition, file.first, file.last).fileName());
        if (!hdfs.rename(file.path, target)) {
            throw new IOException("cannot commit " + target + "; run only one loader per directory");
        }
        openFiles.remove(file.partition);
    }

    /** An uncommitted file of one partition. */
    private final class OpenFile {
        final int partition;
        final long first;
        final Instant created = Instant.now();
        final Path path;
        final FSDataOutputStream stream;
        final SequenceFile.Writer writer;
        long last;
        long records;

        OpenFile(int partition, long first) throws IOException {
            this.partition = partition;
            this.first = first;
            path = new Path(staging, partition + "-" + first);
            // Unlike create(), this does not recreate a staging directory that a newer loader has deleted.
            stream = hdfs.createFile(path).build();
            writer = SequenceFile.createWriter(getConf(),
                    SequenceFile.Writer.stream(stream),
                    SequenceFile.Writer.keyClass(LongWritable.class),
                    SequenceFile.Writer.valueClass(Text.class),
                    SequenceFile.Writer.compression(SequenceFile.CompressionType.NONE));
        }

        void append(ConsumerRecord<String, String> record) throws IOException {
            // A tombstone has no value to store, but its offset still counts as loaded.
            if (record.value() != null) {
                writer.append(new LongWritable(record.offset()), new Text(record.value()));
            }
            last = record.offset();
            records++;
        }
    }
}
