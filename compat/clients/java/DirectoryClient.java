import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Writes every kind of state that a log directory can hold, and prints the state that a broker serves. */
public final class DirectoryClient {
    private static final List<String> CODECS = List.of("none", "gzip", "snappy", "lz4", "zstd");
    private static final String GROUP = "readers";

    /** Usage: write BROKER INCARNATION COUNT, or read BROKER. */
    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[1]))) {
            if (args[0].equals("write")) {
                write(admin, args[1], Integer.parseInt(args[2]), Integer.parseInt(args[3]));
            } else {
                read(admin, args[1]);
            }
        }
    }

    private static void write(Admin admin, String broker, int incarnation, int count) throws Exception {
        Map<String, String> small = Map.of("segment.bytes", "1048576");
        for (String codec : CODECS) {
            create(admin, "codec-" + codec, 2, small);
        }
        create(admin, "transactions", 1, small);
        create(admin, "deleted", 1, Map.of("segment.bytes", "1048576", "retention.ms", "-1"));
        create(admin, "compacted", 1, Map.of("cleanup.policy", "compact", "segment.bytes", "1048576",
            "min.cleanable.dirty.ratio", "0.01", "segment.ms", "1000"));
        create(admin, "incarnation-" + incarnation, 1 + incarnation, Map.of("max.message.bytes", String.valueOf(100_000 + incarnation)));
        for (String codec : CODECS) {
            produce(broker, Map.of("compression.type", codec, "linger.ms", "5"), "codec-" + codec, incarnation, count, -1);
        }
        produce(broker, Map.of(), "deleted", incarnation, count, -1);
        produce(broker, Map.of("batch.size", "2000"), "compacted", incarnation, count, 50);
        transactions(broker, incarnation);
        deleteRecords(admin, count);
        commit(broker, incarnation);
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, "codec-none");
        var entry = new ConfigEntry("retention.ms", String.valueOf(1_000_000_000L + incarnation));
        admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(entry, AlterConfigOp.OpType.SET)))).all().get();
    }

    private static void create(Admin admin, String topic, int partitions, Map<String, String> configs) throws Exception {
        try {
            admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1).configs(configs))).all().get();
        } catch (java.util.concurrent.ExecutionException error) {
            if (!(error.getCause() instanceof TopicExistsException)) {
                throw error;
            }
        }
    }

    /** Produces records, some with headers and, if there are keys, some tombstones. */
    private static void produce(String broker, Map<String, String> more, String topic, int incarnation, int count, int keys)
        throws Exception {
        try (var producer = producer(broker, more)) {
            for (int at = 0; at < count; at++) {
                String text = topic + " of incarnation " + incarnation + ", record " + at + " " + "x".repeat(at % 300);
                byte[] key = keys > 0 ? ("key-" + at % keys).getBytes() : null;
                byte[] value = keys > 0 && at % 97 == 0 ? null : text.getBytes();
                var record = new ProducerRecord<>(topic, (Integer) null, key, value);
                if (at % 10 == 0) {
                    record.headers().add("incarnation", new byte[] {(byte) incarnation}).add("empty", null);
                }
                producer.send(record);
            }
            producer.flush();
        }
    }

    private static KafkaProducer<byte[], byte[]> producer(String broker, Map<String, String> more) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", broker);
        settings.putAll(more);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Alternates committed and aborted transactions. The last one is aborted. */
    private static void transactions(String broker, int incarnation) {
        try (var producer = producer(broker, Map.of("transactional.id", "directory"))) {
            producer.initTransactions();
            for (int at = 0; at < 6; at++) {
                producer.beginTransaction();
                for (int record = 0; record < 20; record++) {
                    String text = (at % 2 == 0 ? "committed " : "aborted ") + incarnation + "/" + at + "/" + record;
                    producer.send(new ProducerRecord<>("transactions", text.getBytes()));
                }
                producer.flush();
                if (at % 2 == 0) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
        }
    }

    private static void deleteRecords(Admin admin, int count) throws Exception {
        var partition = new TopicPartition("deleted", 0);
        long start = admin.listOffsets(Map.of(partition, OffsetSpec.earliest())).partitionResult(partition).get().offset();
        admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(start + count / 3))).all().get();
    }

    private static void commit(String broker, int incarnation) {
        try (var consumer = consumer(broker, "read_uncommitted")) {
            Map<TopicPartition, OffsetAndMetadata> offsets = new TreeMap<>(DirectoryClient::compare);
            for (String codec : CODECS) {
                offsets.put(new TopicPartition("codec-" + codec, 0), new OffsetAndMetadata(100L + incarnation, "incarnation " + incarnation));
            }
            consumer.assign(offsets.keySet());
            consumer.commitSync(offsets);
        }
    }

    private static KafkaConsumer<byte[], byte[]> consumer(String broker, String isolation) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", broker);
        settings.put("group.id", GROUP);
        settings.put("enable.auto.commit", "false");
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", isolation);
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    private static int compare(TopicPartition one, TopicPartition other) {
        int byTopic = one.topic().compareTo(other.topic());
        return byTopic != 0 ? byTopic : Integer.compare(one.partition(), other.partition());
    }

    /** Prints the state, one item per line. Every broker must print the same for the same directory. */
    private static void read(Admin admin, String broker) throws Exception {
        Set<String> topics = new TreeSet<>(admin.listTopics().names().get());
        // Only Ottla marks the topics of its nodes as internal.
        topics.removeIf(name -> name.startsWith("__ottla."));
        Map<TopicPartition, OffsetSpec> partitions = new TreeMap<>(DirectoryClient::compare);
        admin.describeTopics(topics).allTopicNames().get().forEach((name, topic) -> {
            System.out.println("topic " + name + " " + topic.topicId() + " " + topic.partitions().size());
            topic.partitions().forEach(it -> partitions.put(new TopicPartition(name, it.partition()), OffsetSpec.latest()));
        });
        var resources = topics.stream().map(it -> new ConfigResource(ConfigResource.Type.TOPIC, it)).toList();
        admin.describeConfigs(resources).all().get().forEach((resource, config) -> {
            String set = config.entries().stream()
                .filter(it -> it.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
                .map(it -> it.name() + "=" + it.value()).sorted().collect(Collectors.joining(" "));
            System.out.println("configs " + resource.name() + " " + set);
        });
        admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get().forEach((partition, offset) ->
            System.out.println("committed " + partition + " " + offset.offset() + " " + offset.metadata()));
        var ends = admin.listOffsets(partitions).all().get();
        for (String isolation : List.of("read_uncommitted", "read_committed")) {
            try (var consumer = consumer(broker, isolation)) {
                for (TopicPartition partition : partitions.keySet()) {
                    show(consumer, partition, ends.get(partition).offset(), isolation);
                }
            }
        }
    }

    private static void show(KafkaConsumer<byte[], byte[]> consumer, TopicPartition partition, long end, String isolation)
        throws Exception {
        // Skip internal topics, because every broker's coordinators append to them.
        if (partition.topic().startsWith("__")) {
            return;
        }
        boolean isCompacted = partition.topic().equals("compacted");
        consumer.assign(List.of(partition));
        consumer.seekToBeginning(List.of(partition));
        long start = consumer.position(partition);
        Map<String, String> newest = new TreeMap<>();
        List<String> all = new ArrayList<>();
        long deadline = System.nanoTime() + Duration.ofSeconds(60).toNanos();
        while (consumer.position(partition) < end) {
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(500))) {
                String text = record.offset() + " " + digest(record);
                all.add(text);
                newest.put(String.valueOf(record.key() == null ? null : new String(record.key())),
                    record.value() == null ? "" : text);
            }
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException(partition + " does not end: " + consumer.position(partition) + " of " + end);
            }
        }
        // Compaction progress varies, so compare only the latest value of each key.
        newest.values().removeIf(String::isEmpty);
        String content = isCompacted ? newest.toString() : all.toString();
        String from = isCompacted ? "" : start + " ";
        int count = isCompacted ? newest.size() : all.size();
        System.out.println("records " + partition + " " + isolation + " " + from + end + " " + count + " " + hash(content.getBytes()));
    }

    private static String digest(ConsumerRecord<byte[], byte[]> record) throws Exception {
        MessageDigest digest = MessageDigest.getInstance("SHA-256");
        digest.update(ByteBuffer.allocate(12).putLong(record.timestamp()).putInt(record.leaderEpoch().orElse(-1)).array());
        digest.update(record.key() == null ? new byte[] {0} : record.key());
        digest.update(record.value() == null ? new byte[] {0} : record.value());
        for (Header header : record.headers()) {
            digest.update(header.key().getBytes());
            digest.update(header.value() == null ? new byte[] {0} : header.value());
        }
        return HexFormat.of().formatHex(digest.digest(), 0, 8);
    }

    private static String hash(byte[] bytes) throws Exception {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(bytes), 0, 12);
    }
}
