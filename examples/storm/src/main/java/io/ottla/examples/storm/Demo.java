package io.ottla.examples.storm;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;

/** The demo driver: feeds the topology, kills and restarts Storm, and checks the output and the offsets. */
public final class Demo {
    private static final String USAGE =
            "Usage: java -jar storm.jar [--bootstrap-server HOST:PORT]  (default: localhost:9092)";
    private static final List<String> PRODUCTS = List.of("book", "chair", "lamp", "pen");
    private static final int PARTITIONS = 4;
    private static final int ORDERS_PER_BATCH = 2_000;
    private static final int MALFORMED_ORDER_INTERVAL = 500;

    private final String bootstrapServer;
    private final Topics topics;
    private final String suffix = Long.toString(System.currentTimeMillis(), 36);
    private final String group = "invoicing-" + suffix;
    private final String orders = "orders-" + suffix;
    private final String invoiceLines = "invoice-lines-" + suffix;
    private final String rejectedOrders = "rejected-orders-" + suffix;
    private final Random random = new Random(25);

    /** The partition and offset that the producer received for each order ID. */
    private final Map<String, RecordMetadata> positions = new HashMap<>();
    private final Map<TopicPartition, Long> expectedOffsets = new HashMap<>();
    private final Map<String, Set<String>> expectedLines = new HashMap<>();
    private final Map<String, Set<String>> expectedRejections = new HashMap<>();

    private Demo(String bootstrapServer, Topics topics) {
        this.bootstrapServer = bootstrapServer;
        this.topics = topics;
    }

    public static void main(String[] args) throws IOException {
        String bootstrapServer = "localhost:9092";
        if (args.length == 2 && args[0].equals("--bootstrap-server")) {
            bootstrapServer = args[1];
        } else if (List.of(args).contains("--help")) {
            System.out.println(USAGE);
            return;
        } else if (args.length != 0) {
            System.err.println(USAGE);
            System.exit(2);
        }

        // The libraries log to standard error, which goes to a file from here on.
        PrintStream terminal = System.err;
        System.setErr(new PrintStream(new FileOutputStream("demo.log"), true));
        System.setProperty("log4j2.configurationFile", "demo-log4j2.properties");
        try (Topics topics = new Topics(bootstrapServer)) {
            new Demo(bootstrapServer, topics).run();
        } catch (Exception | LinkageError e) {
            e.printStackTrace();
            String message = e instanceof DemoException ? e.getMessage() : e + "; see demo.log";
            terminal.println("Error: " + message);
            System.exit(1);
        }
        System.exit(0);
    }

    private void run() throws Exception {
        topics.create(orders, PARTITIONS, "delete");
        topics.create(invoiceLines, PARTITIONS, "compact");
        topics.create(rejectedOrders, 1, "compact");

        produce();
        try (StormProcess storm = startStorm("storm-1.log")) {
            awaitCommit(storm);
            // The spout has just committed, so the output of the next batch precedes its next commit.
            long before = total(topics.endOffsets(invoiceLines));
            produce();
            storm.await("over " + before + " invoice lines", () -> total(topics.endOffsets(invoiceLines)),
                    lines -> lines > before);
            storm.kill();
        }
        Map<TopicPartition, Long> committedAtKill = topics.committedOffsets(group);
        Map<TopicPartition, Long> outputAtKill = topics.endOffsets(invoiceLines);
        long uncommitted = topics.read(invoiceLines).stream()
                .filter(line -> !isCommitted(line, committedAtKill))
                .count();
        if (uncommitted == 0) {
            throw new DemoException("the kill did not land midway: the spout had committed all its output");
        }
        System.out.printf("Killed Storm with SIGKILL: %,d invoice lines belong to uncommitted orders%n",
                uncommitted);

        produce();
        try (StormProcess storm = startStorm("storm-2.log")) {
            awaitCommit(storm);
        }
        verify(committedAtKill, outputAtKill);
    }

    private StormProcess startStorm(String log) throws IOException {
        System.out.println("Starting Storm and submitting the topology");
        return new StormProcess(log, bootstrapServer, group, orders, invoiceLines, rejectedOrders);
    }

    /** Waits until the committed offset of each partition is one past the last order produced to it. */
    private void awaitCommit(StormProcess storm) throws Exception {
        storm.await("the committed offsets " + expectedOffsets, () -> topics.committedOffsets(group),
                expectedOffsets::equals);
        System.out.printf("The spout has committed all %,d orders%n", total(expectedOffsets));
    }

    /** Writes one batch of orders, and adds them to the expected results. */
    private void produce() throws Exception {
        List<ProducerRecord<String, String>> records = new ArrayList<>();
        Set<String> malformed = new HashSet<>();
        for (int number = positions.size() + 1; records.size() < ORDERS_PER_BATCH; number++) {
            String id = "order-" + number;
            if (number % MALFORMED_ORDER_INTERVAL == 0) {
                malformed.add(id);
                records.add(new ProducerRecord<>(orders, id, "pen:1:150,book:many"));
                continue;
            }
            List<String> items = new ArrayList<>();
            for (int line = 1, lines = 1 + random.nextInt(3); line <= lines; line++) {
                String product = PRODUCTS.get(random.nextInt(PRODUCTS.size()));
                int quantity = 1 + random.nextInt(12);
                int unitCents = 100 + random.nextInt(5_000);
                items.add(product + ":" + quantity + ":" + unitCents);
                int cents = quantity * unitCents * (quantity < 10 ? 100 : 90) / 100;
                expectedLines.put(id + "/" + line, Set.of(product + ":" + cents));
            }
            records.add(new ProducerRecord<>(orders, id, String.join(",", items)));
        }
        List<RecordMetadata> written = topics.write(records);
        for (int i = 0; i < records.size(); i++) {
            ProducerRecord<String, String> order = records.get(i);
            RecordMetadata at = written.get(i);
            positions.put(order.key(), at);
            expectedOffsets.merge(new TopicPartition(orders, at.partition()), at.offset() + 1, Math::max);
            if (malformed.contains(order.key())) {
                expectedRejections.put(at.partition() + "@" + at.offset(), Set.of(order.value()));
            }
        }
        System.out.printf("Produced %,d orders to %s%n", records.size(), orders);
    }

    private void verify(Map<TopicPartition, Long> committedAtKill, Map<TopicPartition, Long> outputAtKill) {
        List<ConsumerRecord<String, String>> records = topics.read(invoiceLines);
        Map<String, Set<String>> lines = valuesByKey(records);
        compare(invoiceLines, expectedLines, lines);
        compare(rejectedOrders, expectedRejections, valuesByKey(topics.read(rejectedOrders)));
        for (ConsumerRecord<String, String> line : records) {
            long restartOffset = outputAtKill.get(new TopicPartition(invoiceLines, line.partition()));
            if (line.offset() >= restartOffset && isCommitted(line, committedAtKill)) {
                throw new DemoException("%s was replayed although its order was committed", line.key());
            }
        }

        System.out.printf("Read %,d invoice lines, of which %,d are duplicates%n",
                records.size(), records.size() - lines.size());
        Map<String, Long> byKey = revenue(lines.values().stream().flatMap(Set::stream).toList());
        Map<String, Long> byRecord = revenue(records.stream().map(ConsumerRecord::value).toList());
        System.out.printf("%n%-8s %16s %20s%n", "product", "revenue by key", "counting duplicates");
        byKey.forEach((product, cents) -> System.out.printf("%-8s %,16.2f %,20.2f%n",
                product, cents / 100.0, byRecord.get(product) / 100.0));
        System.out.printf("%nVerified: %,d invoice lines, %d rejections and the spout's %d committed offsets"
                + " match the input%n", lines.size(), expectedRejections.size(), expectedOffsets.size());
    }

    /** Returns {@code true} if the order of an invoice line is below the spout's committed offset. */
    private boolean isCommitted(ConsumerRecord<String, String> line, Map<TopicPartition, Long> committed) {
        RecordMetadata order = positions.get(line.key().split("/")[0]);
        return order.offset() < committed.get(new TopicPartition(orders, order.partition()));
    }

    /** Collects the distinct values of each key, so that a duplicate with another value is a difference. */
    private static Map<String, Set<String>> valuesByKey(List<ConsumerRecord<String, String>> records) {
        Map<String, Set<String>> values = new HashMap<>();
        records.forEach(record -> values.computeIfAbsent(record.key(), key -> new HashSet<>())
                .add(record.value()));
        return values;
    }

    private static Map<String, Long> revenue(Collection<String> lines) {
        Map<String, Long> cents = new TreeMap<>();
        for (String line : lines) {
            String[] fields = line.split(":");
            cents.merge(fields[0], Long.parseLong(fields[1]), Long::sum);
        }
        return cents;
    }

    private static long total(Map<TopicPartition, Long> offsets) {
        return offsets.values().stream().mapToLong(Long::longValue).sum();
    }

    /** Fails with the first differences unless the two maps are equal. */
    private static <V> void compare(String name, Map<String, V> expected, Map<String, V> actual) {
        Set<String> keys = new TreeSet<>(expected.keySet());
        keys.addAll(actual.keySet());
        List<String> differences = keys.stream()
                .filter(key -> !Objects.equals(expected.get(key), actual.get(key)))
                .map(key -> "  %s: expected %s, found %s".formatted(key, expected.get(key), actual.get(key)))
                .toList();
        if (!differences.isEmpty()) {
            throw new DemoException("%d differences in %s:%n%s", differences.size(), name,
                    String.join("\n", differences.subList(0, Math.min(10, differences.size()))));
        }
    }
}
