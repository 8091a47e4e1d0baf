import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs Java share consumers for the share group tests. Each line of standard input is a JSON job, and each
 * line of standard output is its result. A record is reported as [partition, offset, delivery count].
 *
 *   start {name, group, topics, settings}
 *   poll {name, ms, count}                  polls until `count` records or the timeout; in explicit
 *                                           acknowledgment mode, only until the first records
 *   acknowledge {name, from, to, type}      acknowledges records of the last poll by offset
 *   commit {name}                           commits, and returns each partition's exception
 *   close {name}
 *   produce {topic, partition, count, end}  one batch; in a transaction if `end` is commit or abort
 *                                           (with `keyed`, each record has a key and a header)
 *   read {topic, count, ms}                 returns a topic's records as text, after waiting for `count`
 *   config {group, settings}
 *   offsets {group}                         returns the result of Admin.listShareGroupOffsets
 *   work {group, topic, consumers, ms}      accepts all records for `ms`, and returns the events in order
 */
public final class ShareDriver {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<String, Consumer> CONSUMERS = new TreeMap<>();
    private static String broker;

    public static void main(String[] args) throws Exception {
        broker = args[0];
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            ObjectNode outcome;
            try {
                outcome = run(JSON.readTree(line));
            } catch (Exception error) {
                outcome = JSON.createObjectNode().put("error", error.getClass().getSimpleName() + ": " + error.getMessage());
            }
            System.out.println(JSON.writeValueAsString(outcome));
            System.out.flush();
        }
        System.exit(0);
    }

    private static ObjectNode run(JsonNode job) throws Exception {
        String name = job.path("name").asText();
        ObjectNode outcome = JSON.createObjectNode();
        switch (job.get("op").asText()) {
            case "start" -> CONSUMERS.put(name, new Consumer(job));
            case "poll" -> CONSUMERS.get(name).poll(job, outcome.putArray("records"));
            case "acknowledge" -> CONSUMERS.get(name).acknowledge(job);
            case "commit" -> CONSUMERS.get(name).commit(outcome.putArray("results"));
            case "close" -> CONSUMERS.remove(name).client.close(Duration.ofSeconds(10));
            case "produce" -> produce(job);
            case "read" -> read(job, outcome.putArray("records"));
            case "config" -> configure(job);
            case "offsets" -> offsets(job.get("group").asText(), outcome.putObject("partitions"));
            case "work" -> work(job, outcome.putArray("events"));
            default -> throw new IllegalArgumentException(job.toString());
        }
        return outcome;
    }

    private static KafkaShareConsumer<String, String> client(JsonNode job) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", broker);
        settings.put("group.id", job.get("group").asText());
        settings.put("metadata.max.age.ms", "1000");
        settings.put("share.acknowledgement.mode", "explicit");
        job.path("settings").properties().forEach(entry -> settings.put(entry.getKey(), entry.getValue().asText()));
        return new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static List<String> texts(JsonNode array) {
        List<String> texts = new ArrayList<>();
        array.forEach(text -> texts.add(text.asText()));
        return texts;
    }

    private static void produce(JsonNode job) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", broker);
        settings.put("linger.ms", "60000");
        settings.put("batch.size", "1000000");
        String end = job.path("end").asText("");
        if (!end.isEmpty()) {
            settings.put("transactional.id", "share-" + System.nanoTime());
        }
        String topic = job.get("topic").asText();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            if (!end.isEmpty()) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            int count = job.get("count").asInt();
            var sent = new ArrayList<java.util.concurrent.Future<?>>();
            for (int i = 0; i < count; i++) {
                String key = job.path("keyed").asBoolean() ? "key " + i : null;
                var record = new ProducerRecord<>(topic, job.path("partition").asInt(0), key, "record " + i);
                if (key != null) {
                    record.headers().add("trace", new byte[] {'1'});
                }
                sent.add(producer.send(record));
            }
            producer.flush();
            for (var one : sent) {
                one.get();
            }
            if (end.equals("commit")) {
                producer.commitTransaction();
            } else if (end.equals("abort")) {
                producer.abortTransaction();
            }
        }
    }

    private static void read(JsonNode job, ArrayNode records) {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker, "allow.auto.create.topics", false,
            "auto.offset.reset", "earliest", "metadata.max.age.ms", 200);
        long end = System.nanoTime() + job.get("ms").asLong() * 1_000_000;
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            while (System.nanoTime() < end && records.size() < job.get("count").asInt()) {
                if (consumer.assignment().isEmpty()) {
                    var partitions = consumer.partitionsFor(job.get("topic").asText());
                    if (partitions.isEmpty()) {
                        LockSupport.parkNanos(100_000_000);
                        continue;
                    }
                    consumer.assign(partitions.stream().map(it -> new TopicPartition(it.topic(), it.partition())).toList());
                }
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    var text = new StringBuilder(record.partition() + " " + record.timestampType());
                    text.append(" ").append(record.key()).append("=").append(record.value());
                    record.headers().forEach(header -> text.append(" | ").append(header.key()).append("=")
                        .append(new String(header.value(), StandardCharsets.UTF_8)));
                    records.add(text.toString());
                }
            }
        }
    }

    private static void configure(JsonNode job) throws Exception {
        Collection<AlterConfigOp> changes = new ArrayList<>();
        job.get("settings").properties().forEach(entry -> changes.add(new AlterConfigOp(
            new ConfigEntry(entry.getKey(), entry.getValue().asText()), AlterConfigOp.OpType.SET)));
        var group = new ConfigResource(ConfigResource.Type.GROUP, job.get("group").asText());
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.incrementalAlterConfigs(Map.of(group, changes)).all().get();
        }
    }

    private static void offsets(String group, ObjectNode partitions) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            var spec = Map.of(group, new ListShareGroupOffsetsSpec());
            var found = new TreeMap<String, String>();
            admin.listShareGroupOffsets(spec).partitionsToOffsetInfo(group).get().forEach((partition, info) ->
                found.put(String.valueOf(partition.partition()), info == null ? "none"
                    : info.startOffset() + " lag " + info.lag().map(String::valueOf).orElse("unknown")));
            found.forEach(partitions::put);
        }
    }

    /** One consumer, which runs on the main thread. */
    private static final class Consumer {
        final KafkaShareConsumer<String, String> client;
        private final boolean explicit;
        private final Map<Long, ConsumerRecord<String, String>> last = new HashMap<>();

        Consumer(JsonNode job) {
            client = client(job);
            explicit = job.path("settings").path("share.acknowledgement.mode").asText("explicit").equals("explicit");
            client.subscribe(texts(job.get("topics")));
        }

        void poll(JsonNode job, ArrayNode records) {
            last.clear();
            long end = System.nanoTime() + job.get("ms").asLong() * 1_000_000;
            int wanted = job.path("count").asInt(1);
            while (System.nanoTime() < end && last.size() < wanted && !(explicit && !last.isEmpty())) {
                for (ConsumerRecord<String, String> record : client.poll(Duration.ofMillis(50))) {
                    last.put(record.offset(), record);
                    records.addArray().add(record.partition()).add(record.offset())
                        .add(record.deliveryCount().map(Short::intValue).orElse(-1));
                }
            }
        }

        void acknowledge(JsonNode job) {
            var type = AcknowledgeType.valueOf(job.get("type").asText().toUpperCase());
            for (long offset = job.get("from").asLong(); offset <= job.get("to").asLong(); offset++) {
                if (last.containsKey(offset)) {
                    client.acknowledge(last.get(offset), type);
                }
            }
        }

        void commit(ArrayNode results) {
            for (Map.Entry<TopicIdPartition, Optional<KafkaException>> one : client.commitSync(Duration.ofSeconds(20)).entrySet()) {
                String failure = one.getValue().map(error -> error.getClass().getSimpleName()).orElse("ok");
                results.add(one.getKey().partition() + " " + failure);
            }
        }
    }

    /**
     * Runs consumers that accept every record. An event is [delivered | sent | accepted, partition, offset].
     */
    private static void work(JsonNode job, ArrayNode events) throws Exception {
        long end = System.nanoTime() + job.get("ms").asLong() * 1_000_000;
        List<Thread> threads = new ArrayList<>();
        for (int i = 0; i < job.get("consumers").asInt(); i++) {
            threads.add(new Thread(() -> workAlone(job, end, events)));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join(60_000);
            if (thread.isAlive()) {
                throw new IllegalStateException("a consumer does not end");
            }
        }
    }

    private static void workAlone(JsonNode job, long end, ArrayNode events) {
        var client = client(job);
        try {
            client.subscribe(List.of(job.get("topic").asText()));
            while (System.nanoTime() < end) {
                List<ConsumerRecord<String, String>> records = new ArrayList<>();
                client.poll(Duration.ofMillis(50)).forEach(records::add);
                if (records.isEmpty()) {
                    continue;
                }
                addEvents(events, "delivered", records);
                records.forEach(record -> client.acknowledge(record, AcknowledgeType.ACCEPT));
                addEvents(events, "sent", records);
                long left = Math.max(1, (end - System.nanoTime()) / 1_000_000);
                var results = client.commitSync(Duration.ofMillis(left));
                List<ConsumerRecord<String, String>> accepted = new ArrayList<>();
                for (var record : records) {
                    boolean counts = results.entrySet().stream().anyMatch(
                        one -> one.getKey().partition() == record.partition() && one.getValue().isEmpty());
                    if (counts) {
                        accepted.add(record);
                    }
                }
                addEvents(events, "accepted", accepted);
            }
        } catch (KafkaException | IllegalStateException error) {
            System.err.println("a consumer gave up: " + error);
        } finally {
            try {
                client.close(Duration.ZERO);
            } catch (KafkaException error) {
                System.err.println("a consumer cannot be closed: " + error);
            }
        }
    }

    private static void addEvents(ArrayNode events, String kind, List<ConsumerRecord<String, String>> records) {
        synchronized (events) {
            records.forEach(record -> events.addArray().add(kind).add(record.partition()).add(record.offset()));
        }
    }
}
