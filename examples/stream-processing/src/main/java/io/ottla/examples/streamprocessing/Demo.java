package io.ottla.examples.streamprocessing;

import static org.apache.kafka.common.IsolationLevel.READ_COMMITTED;
import static org.apache.kafka.common.IsolationLevel.READ_UNCOMMITTED;

import io.ottla.examples.streamprocessing.Input.Event;
import io.ottla.examples.streamprocessing.PaymentJoin.Order;
import io.ottla.examples.streamprocessing.PaymentJoin.PaidOrder;
import io.ottla.examples.streamprocessing.PaymentJoin.Revenue;
import io.ottla.examples.streamprocessing.PaymentJoin.Topics;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.slf4j.LoggerFactory;

/** The demo driver: it feeds `PaymentJoin`, kills it in a transaction, restarts it and checks its output. */
public final class Demo {
    private static final String USAGE = """
            Usage: java -jar stream-processing.jar [--bootstrap-server HOST:PORT]
            Joins orders with payments, exactly once across a kill. The default broker is localhost:9092.""";
    private static final int ORDERS = 30_000;
    private static final int PARTITIONS = 3;
    private static final Duration STEP_TIMEOUT = Duration.ofMinutes(3);

    private final String bootstrapServer;
    private final Admin admin;
    // Each run has new topics, unless -Ddemo.suffix fixes their names, for example to match ACLs.
    private final String suffix =
            System.getProperty("demo.suffix", Long.toString(System.currentTimeMillis(), 36));
    private final Topics topics = Topics.withSuffix(suffix);

    private Demo(String bootstrapServer, Admin admin) {
        this.bootstrapServer = bootstrapServer;
        this.admin = admin;
    }

    public static void main(String[] args) {
        if (List.of(args).contains("--help")) {
            System.out.println(USAGE);
            return;
        }
        if (args.length != 0 && (args.length != 2 || !args[0].equals("--bootstrap-server"))) {
            System.err.println("Invalid arguments: " + String.join(" ", args) + "\n" + USAGE);
            System.exit(2);
        }
        String bootstrapServer = args.length == 0 ? "localhost:9092" : args[1];
        try (Admin admin = connect(bootstrapServer)) {
            new Demo(bootstrapServer, admin).run();
        } catch (Exception e) {
            LoggerFactory.getLogger(Demo.class).error("The demo failed", e);
            Throwable cause = e instanceof ExecutionException ? e.getCause() : e;
            System.err.println("Error: " + Objects.toString(cause.getMessage(), cause.toString()));
            System.exit(1);
        }
    }

    private static Admin connect(String bootstrapServer) throws InterruptedException {
        Admin admin = null;
        try {
            admin = Admin.create(Map.of(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer));
            admin.describeCluster(new DescribeClusterOptions().timeoutMs(10_000)).clusterId().get();
            return admin;
        } catch (KafkaException | ExecutionException e) {
            if (admin != null) {
                admin.close(Duration.ZERO);
            }
            throw new IllegalStateException("cannot reach a broker at " + bootstrapServer
                    + "; start one with `ottla serve`, or set --bootstrap-server", e);
        }
    }

    private void run() throws Exception {
        admin.createTopics(List.of(
                topic(topics.orders()),
                topic(topics.payments()),
                topic(topics.paidOrders()),
                topic(topics.revenue()).configs(Map.of("cleanup.policy", "compact")))).all().get();
        List<Event> events = Input.generate(ORDERS);
        Map<String, PaidOrder> expected = Input.paidOrders(events);
        print("Generated %d orders and %d payments; %d orders are paid within %d minutes",
                ORDERS, events.size() - ORDERS, expected.size(), PaymentJoin.PAYMENT_WINDOW.toMinutes());
        int third = events.size() / 3;

        try (var producer = new KafkaProducer<>(
                        Map.of(ProducerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer),
                        new StringSerializer(), new ByteArraySerializer());
                var paid = reader(topics.paidOrders(), PaidOrder.class, READ_COMMITTED);
                var written = reader(topics.paidOrders(), PaidOrder.class, READ_UNCOMMITTED);
                var revenue = reader(topics.revenue(), Revenue.class, READ_COMMITTED)) {
            try (var application = new ChildProcess(bootstrapServer, suffix, "streams-1.log")) {
                print("Started the application; sending the first third of the events");
                send(producer, events.subList(0, third));
                int firstThird = Input.paidOrders(events.subList(0, third)).size();
                await(application, () -> paid.poll().count() >= firstThird,
                        () -> paid.count() + " of the first " + firstThird + " paid orders are committed");
                readToEnd(written, topics.paidOrders());

                // A commit has just completed, so the next output stays uncommitted for a commit interval.
                print("%d paid orders are committed; sending the second third", paid.count());
                int before = written.count();
                send(producer, events.subList(third, 2 * third));
                await(application, () -> written.poll().count() > before, () -> "there is no new output");
                print("Killed the application with SIGKILL (exit status %d)", application.kill());
            }

            try (var application = new ChildProcess(bootstrapServer, suffix, "streams-2.log")) {
                print("Restarted the application; sending the last third");
                send(producer, events.subList(2 * third, events.size()));
                Map<TopicPartition, Long> inputEnd = endOffsets(topics.orders(), topics.payments());
                await(application, () -> {
                    paid.poll();
                    return isCommitted(inputEnd);
                }, () -> "input remains; " + paid.count() + " of " + expected.size() + " orders are paid");
                readToEnd(paid, topics.paidOrders());
                await(application, () -> orderCount(revenue.poll()) >= paid.count(),
                        () -> "the revenue has " + orderCount(revenue) + " of " + paid.count() + " orders");
                application.stop();
            }

            // Nothing writes any more, so a duplicate cannot arrive after the check.
            readToEnd(paid, topics.paidOrders());
            readToEnd(written, topics.paidOrders());
            readToEnd(revenue, topics.revenue());
            verify(expected, paid, written.count() - paid.count(), revenue.latest());
        }
    }

    private static void verify(Map<String, PaidOrder> expected, TopicReader<PaidOrder> paid, int aborted,
            Map<String, Revenue> revenue) {
        print("%d paid orders are committed; %d more were written and aborted", paid.count(), aborted);
        print("%n%-8s %12s %12s", "product", "paid orders", "revenue");
        revenue.forEach((product, sum) ->
                print("%-8s %12d %9d.%02d", product, sum.orders(), sum.cents() / 100, sum.cents() % 100));

        List<String> problems = new ArrayList<>();
        Map<String, PaidOrder> distinct = paid.latest();
        if (paid.count() > distinct.size()) {
            problems.add(paid.count() - distinct.size() + " paid orders are duplicates");
        }
        problems.addAll(differences(Input.revenue(expected.values()), revenue));
        problems.addAll(differences(expected, distinct));
        if (aborted == 0) {
            problems.add("no record was aborted, so the kill did not interrupt a transaction");
        }
        if (!problems.isEmpty()) {
            problems.stream().limit(20).forEach(System.err::println);
            throw new IllegalStateException(problems.size() + " checks failed");
        }
        print("%nVerified: %d paid orders, each once, and %d revenue totals equal a join in plain Java",
                expected.size(), revenue.size());
    }

    private static <V> List<String> differences(Map<String, V> expected, Map<String, V> actual) {
        TreeSet<String> keys = new TreeSet<>(expected.keySet());
        keys.addAll(actual.keySet());
        return keys.stream()
                .filter(key -> !Objects.equals(expected.get(key), actual.get(key)))
                .map(key -> key + ": expected " + expected.get(key) + ", found " + actual.get(key))
                .toList();
    }

    private static long orderCount(TopicReader<Revenue> revenue) {
        return revenue.latest().values().stream().mapToLong(Revenue::orders).sum();
    }

    private void send(Producer<String, byte[]> producer, List<Event> events) throws Exception {
        List<Future<?>> results = new ArrayList<>();
        for (Event event : events) {
            String topic = event.value() instanceof Order ? topics.orders() : topics.payments();
            results.add(producer.send(new ProducerRecord<>(
                    topic, null, event.timestamp(), event.orderId(), Json.write(event.value()))));
        }
        for (Future<?> result : results) {
            result.get();
        }
    }

    /** Returns `true` if the application has committed its input up to `offsets`. */
    private boolean isCommitted(Map<TopicPartition, Long> offsets) throws Exception {
        var committed = admin.listConsumerGroupOffsets(PaymentJoin.applicationId(suffix))
                .partitionsToOffsetAndMetadata().get();
        return offsets.entrySet().stream().allMatch(end -> committed.get(end.getKey()) != null
                && committed.get(end.getKey()).offset() >= end.getValue());
    }

    /** Returns the high watermarks, which include the records of open transactions. */
    private Map<TopicPartition, Long> endOffsets(String... names) throws Exception {
        Map<TopicPartition, OffsetSpec> request = new HashMap<>();
        for (String name : names) {
            partitions(name).forEach(partition -> request.put(partition, OffsetSpec.latest()));
        }
        Map<TopicPartition, Long> offsets = new HashMap<>();
        admin.listOffsets(request).all().get().forEach((key, result) -> offsets.put(key, result.offset()));
        return offsets;
    }

    private void readToEnd(TopicReader<?> reader, String topic) throws Exception {
        Map<TopicPartition, Long> end = endOffsets(topic);
        await(() -> reader.poll().reached(end), () -> "cannot read up to the offsets " + end);
    }

    private static void await(ChildProcess application, Callable<Boolean> done, Supplier<String> status)
            throws Exception {
        await(() -> {
            application.checkAlive();
            return done.call();
        }, status);
    }

    /** Repeats `done`, which polls a consumer, until it returns `true`. */
    private static void await(Callable<Boolean> done, Supplier<String> status) throws Exception {
        long start = System.nanoTime();
        while (!done.call()) {
            if (System.nanoTime() - start > STEP_TIMEOUT.toNanos()) {
                throw new IllegalStateException(
                        "timeout after " + STEP_TIMEOUT.toSeconds() + " s: " + status.get());
            }
        }
    }

    private <V> TopicReader<V> reader(String topic, Class<V> type, IsolationLevel level) {
        return new TopicReader<>(bootstrapServer, partitions(topic), type, level);
    }

    private static NewTopic topic(String name) {
        return new NewTopic(name, Optional.of(PARTITIONS), Optional.empty());
    }

    private static List<TopicPartition> partitions(String topic) {
        return IntStream.range(0, PARTITIONS).mapToObj(index -> new TopicPartition(topic, index)).toList();
    }

    private static void print(String format, Object... arguments) {
        System.out.println(format.formatted(arguments));
    }
}
