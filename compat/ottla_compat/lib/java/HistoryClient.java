import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Workload client that sends, polls and commits offsets. Prints its history in the format of anomalies.py.
 *
 * <p>Usage: HistoryClient BROKERS TOPIC PARTITIONS NAME ROLE. The roles "plain" and "transactional" join the
 * group of that name, and run until standard input is closed. The roles "read_committed" and
 * "read_uncommitted" read the whole topic once.
 */
public final class HistoryClient implements ConsumerRebalanceListener {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final long PAUSE_MS = 400;
    private static final long READ_MS_MAX = 90_000;

    private final String brokers, topic, name, role;
    private final Set<TopicPartition> partitions;
    private final boolean isTransactional;
    private final Random random = new Random();
    private KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> consumer;
    private long sent;

    private HistoryClient(String[] args) {
        brokers = args[0];
        topic = args[1];
        partitions = IntStream.range(0, Integer.parseInt(args[2])).mapToObj(it -> new TopicPartition(topic, it)).collect(Collectors.toSet());
        name = args[3];
        role = args[4];
        isTransactional = role.equals("transactional");
    }

    public static void main(String[] args) throws Exception {
        HistoryClient client = new HistoryClient(args);
        if (client.role.startsWith("read_")) {
            client.readAll();
        } else {
            client.work();
        }
        System.exit(0);
    }

    private void work() throws InterruptedException {
        Thread input = new Thread(() -> {
            try {
                System.in.transferTo(OutputStream.nullOutputStream());
            } catch (IOException ended) {
                // Treat a read error as the end of input.
            }
        });
        input.setDaemon(true);
        input.start();
        String isolation = isTransactional ? "read_committed" : "read_uncommitted";
        logEvent("client " + role + " " + isolation);
        consumer = consumer(isolation);
        consumer.subscribe(List.of(topic), this);
        for (; input.isAlive(); input.join(PAUSE_MS)) {
            try {
                step();
            } catch (KafkaException | ExecutionException | IllegalStateException problem) {
                // The next producer fences this one and aborts its open transaction.
                System.err.println("restarting the producer: " + problem);
                if (producer != null) {
                    producer.close(Duration.ZERO);
                }
                producer = null;
            }
        }
    }

    private void step() throws ExecutionException, InterruptedException {
        if (producer == null) {
            startProducer();
        }
        if (isTransactional) {
            transact();
        } else {
            send();
            offer(poll());
        }
        logEvent("fetch");
        Map<TopicPartition, OffsetAndMetadata> fetched = consumer.committed(partitions);
        fetched.forEach((it, offset) -> logEvent("fetched " + it.partition() + " " + (offset == null ? -1 : offset.offset())));
        if (random.nextInt(50) == 0) {
            // Rejoin as a new member, which may be assigned other partitions.
            consumer.unsubscribe();
            consumer.subscribe(List.of(topic), this);
        }
    }

    private void transact() throws ExecutionException, InterruptedException {
        logEvent("begin");
        producer.beginTransaction();
        send();
        offer(poll());
        if (random.nextInt(4) == 0) {
            producer.abortTransaction();
        } else {
            logEvent("commit");
            producer.commitTransaction();
            logEvent("committed");
        }
    }

    private void send() throws ExecutionException, InterruptedException {
        List<Map.Entry<String, Future<RecordMetadata>>> results = new ArrayList<>();
        for (int left = 1 + random.nextInt(4); left > 0; left--) {
            int partition = random.nextInt(partitions.size());
            String value = name + "-" + sent++ + "-" + Long.toHexString(random.nextLong());
            logEvent("send " + partition + " " + value);
            results.add(Map.entry(value, producer.send(new ProducerRecord<>(topic, partition, null, value))));
        }
        for (Map.Entry<String, Future<RecordMetadata>> result : results) {
            RecordMetadata metadata = result.getValue().get();
            if (metadata.hasOffset()) {
                logEvent("acked " + metadata.partition() + " " + metadata.offset() + " " + result.getKey());
            }
        }
    }

    /** Polls records. Returns the next offset of each partition that had any. */
    private Map<TopicPartition, OffsetAndMetadata> poll() {
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
        for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
            logEvent("polled " + record.partition() + " " + record.offset() + " " + String.valueOf(record.value()).replaceAll("[^!-~]|^$", "?"));
            next.put(new TopicPartition(topic, record.partition()), new OffsetAndMetadata(record.offset() + 1));
        }
        return next;
    }

    private void offer(Map<TopicPartition, OffsetAndMetadata> offsets) {
        if (offsets.isEmpty()) {
            return;
        }
        offsets.forEach((it, offset) -> logEvent("offer " + it.partition() + " " + offset.offset()));
        if (isTransactional) {
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        } else {
            consumer.commitSync(offsets);
        }
        logEvent("accepted");
    }

    /** Reads up to the high watermarks, which read_committed only reaches if no transaction is open. */
    private void readAll() {
        logEvent("client - " + role);
        Map<TopicPartition, Long> ends;
        try (KafkaConsumer<String, String> uncommitted = consumer("read_uncommitted")) {
            ends = uncommitted.endOffsets(partitions);
        }
        consumer = consumer(role);
        consumer.assign(partitions);
        consumer.seekToBeginning(partitions);
        long deadline = System.currentTimeMillis() + READ_MS_MAX;
        while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
            if (System.currentTimeMillis() > deadline) {
                throw new IllegalStateException(role + " does not reach " + ends);
            }
            poll();
        }
    }

    private void startProducer() {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers, "request.timeout.ms", 5000));
        if (isTransactional) {
            settings.putAll(Map.of("transactional.id", name, "transaction.timeout.ms", 10_000, "max.block.ms", 10_000));
        }
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (isTransactional) {
            producer.initTransactions();
        }
    }

    /** Creates a consumer. All share one client ID, so the order of a group's members is random. */
    private KafkaConsumer<String, String> consumer(String isolation) {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "client.id", "member", "group.id", role,
            "isolation.level", isolation, "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000, "max.poll.interval.ms", 15_000, "request.timeout.ms", 5000);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
        logEvent("assigned");
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> revoked) { }

    /** Prints an event. On Linux, nanoTime is CLOCK_MONOTONIC, which all processes share. */
    private static void logEvent(String event) {
        System.out.println(System.nanoTime() + " " + event);
    }
}
