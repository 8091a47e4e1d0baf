import java.io.FileReader;
import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Transactional load. One thread writes the numbers from 0 to the topic "input". The other copies them to
 * "output" in transactions that also commit its group's offsets. Every fourth transaction writes the value
 * "aborted" instead, and is aborted.
 *
 * <p>Usage: Relay CLIENT_PROPERTIES PARTITIONS. When standard input is closed, it copies the remaining
 * numbers, and prints the committed contents of "output". Each line of its output is one event.
 */
public final class Relay {
    private static final String INPUT = "input", OUTPUT = "output", GROUP = "relay";
    private static final long SEND_INTERVAL_MS = 50, TRANSACTION_MS = 300;
    private static final Duration POLL = Duration.ofMillis(100);
    private static final Map<String, String> READ_UNCOMMITTED = Map.of("isolation.level", "read_uncommitted");

    private final Properties common = new Properties();
    private final AtomicLong sent = new AtomicLong();
    private final int partitions;
    private long transactions;

    private Relay(String[] args) throws IOException {
        try (FileReader file = new FileReader(args[0])) {
            common.load(file);
        }
        partitions = Integer.parseInt(args[1]);
    }

    public static void main(String[] args) throws Exception {
        Relay relay = new Relay(args);
        Thread input = new Thread(() -> {
            try {
                System.in.transferTo(OutputStream.nullOutputStream());
            } catch (IOException ended) {
                // Treat a read error as the end of input.
            }
        });
        Thread writer = new Thread(() -> relay.write(input));
        input.start();
        writer.start();
        while (true) {
            try {
                relay.copy(writer);
                break;
            } catch (KafkaException | IllegalStateException problem) {
                // The next producer fences this one and aborts its open transaction.
                System.out.println("restarted " + problem);
            }
        }
        relay.read();
        System.exit(0);
    }

    private void write(Thread input) {
        try (KafkaProducer<String, String> producer = producer(Map.of())) {
            for (; input.isAlive(); input.join(SEND_INTERVAL_MS)) {
                long number = sent.getAndIncrement();
                int partition = (int) (number % partitions);
                producer.send(new ProducerRecord<>(INPUT, partition, null, "" + number), (done, error) -> {
                    if (error != null) {
                        System.out.println("failed " + number + " " + error);
                    }
                });
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
        System.out.println("sent " + sent);
    }

    /** Copies records until the writer has ended, and the group's offsets are at the end of the input. */
    private void copy(Thread writer) throws InterruptedException {
        KafkaProducer<String, String> producer = producer(Map.of("transactional.id", GROUP));
        try (KafkaConsumer<String, String> consumer = consumer(Map.of("group.id", GROUP))) {
            producer.initTransactions();
            consumer.subscribe(List.of(INPUT));
            while (true) {
                ConsumerRecords<String, String> records = consumer.poll(POLL);
                if (!records.isEmpty()) {
                    if (++transactions % 3 == 0) {
                        transact(producer, consumer, records, false);
                    }
                    transact(producer, consumer, records, true);
                } else if (!writer.isAlive() && isAtEnd(consumer)) {
                    return;
                }
            }
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    private void transact(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer,
            ConsumerRecords<String, String> records, boolean commits) throws InterruptedException {
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
        producer.beginTransaction();
        for (ConsumerRecord<String, String> record : records) {
            int partition = record.partition();
            String value = commits ? record.value() : "aborted";
            producer.send(new ProducerRecord<>(OUTPUT, partition, null, value));
            next.put(new TopicPartition(INPUT, partition), new OffsetAndMetadata(record.offset() + 1));
        }
        producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
        producer.flush();
        // A transaction is open at almost every moment at which a node can stop.
        Thread.sleep(TRANSACTION_MS);
        if (commits) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
        System.out.println(commits ? "committed" : "aborted");
    }

    private boolean isAtEnd(KafkaConsumer<String, String> consumer) {
        Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(all(INPUT));
        return consumer.endOffsets(all(INPUT)).entrySet().stream()
            .allMatch(end -> committed.get(end.getKey()) != null
                && committed.get(end.getKey()).offset() == end.getValue());
    }

    /** Reads up to the high watermarks, which read_committed only reaches if no transaction is open. */
    private void read() {
        try (KafkaConsumer<String, String> uncommitted = consumer(READ_UNCOMMITTED);
                KafkaConsumer<String, String> consumer = consumer(Map.of())) {
            Map<TopicPartition, Long> ends = uncommitted.endOffsets(all(OUTPUT));
            consumer.assign(ends.keySet());
            while (ends.keySet().stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                    System.out.println("read " + record.partition() + " " + record.value());
                }
            }
        }
    }

    private Set<TopicPartition> all(String topic) {
        return IntStream.range(0, partitions).mapToObj(it -> new TopicPartition(topic, it))
            .collect(Collectors.toSet());
    }

    private KafkaProducer<String, String> producer(Map<String, String> configs) {
        Properties settings = (Properties) common.clone();
        settings.putAll(configs);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private KafkaConsumer<String, String> consumer(Map<String, String> configs) {
        Properties settings = (Properties) common.clone();
        settings.putAll(Map.of("isolation.level", "read_committed", "enable.auto.commit", "false"));
        settings.put("auto.offset.reset", "earliest");
        settings.putAll(configs);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }
}
