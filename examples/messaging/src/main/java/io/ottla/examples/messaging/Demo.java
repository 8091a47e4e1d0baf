package io.ottla.examples.messaging;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.util.stream.Collectors.toMap;
import static java.util.stream.Collectors.toSet;

import io.ottla.examples.messaging.Message.Kind;
import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.serialization.StringSerializer;
import org.slf4j.LoggerFactory;

/** The demo driver: it starts workers and subscribers, publishes messages and checks where each one ends. */
public final class Demo {
    private static final String USAGE = """
            Usage: java -jar messaging.jar [--bootstrap-server HOST:PORT]
            Runs a work queue with retries, delays and dead letters. The default broker is localhost:9092.""";
    private static final int MESSAGES = 300;
    private static final int WORKERS = 4;
    private static final List<String> SUBSCRIBERS = List.of("billing", "analytics");
    private static final Duration DELAY = Duration.ofSeconds(3);
    private static final Duration STEP_TIMEOUT = Duration.ofMinutes(2);

    private final String bootstrapServer;
    private final Admin admin;
    private final String suffix = Long.toString(System.currentTimeMillis(), 36);
    private final WorkQueue queue = WorkQueue.withSuffix(suffix);
    private final List<Message> messages = Message.generate(MESSAGES);

    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final List<Future<?>> clients = new ArrayList<>();
    private volatile boolean running = true;

    // Delivery is at least once, so the results are sets.
    private final Map<String, Set<String>> valuesBySubscriber = new ConcurrentHashMap<>();
    private final Set<DeadLetter> deadLetters = ConcurrentHashMap.newKeySet();
    private final Set<Integer> exhaustedDeliveryCounts = ConcurrentHashMap.newKeySet();
    private volatile long deadLetterPosition;
    private long dueAtMillis;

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
                    + "; start one with `ottla serve --release-version 4.4`, or set --bootstrap-server", e);
        }
    }

    private void run() throws Exception {
        queue.create(admin);
        print("Created %s with %d partitions, and %s", queue.topic(), WorkQueue.PARTITIONS,
                queue.deadLetterTopic());
        Map<String, Integer> failures = messages.stream().collect(toMap(Message::value, Message::failures));
        try (Webhook webhook = new Webhook(failures)) {
            startClients(webhook);
            // The queue would keep earlier messages, but the first worker to join could then take them all.
            if (!await(this::allWorkersAssigned)) {
                throw new IllegalStateException("timeout: not every worker has a partition; see clients.log");
            }
            print("Started %d workers in one share group, and the consumer groups %s", WORKERS,
                    String.join(" and ", SUBSCRIBERS));

            Set<DeadLetter> expectedDeadLetters = publish();
            print("Published %d messages", MESSAGES);
            boolean complete = await(() -> webhook.delivered.size() + deadLetters.size() >= MESSAGES
                    && valuesBySubscriber.values().stream().allMatch(values -> values.size() >= MESSAGES)
                    && deadLetterPosition >= deadLetterEndOffset());
            running = false;
            for (Future<?> client : clients) {
                client.get(STEP_TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            }
            report(webhook);
            verify(webhook, expectedDeadLetters, complete);
        } finally {
            threads.shutdownNow();
        }
    }

    private void startClients(Webhook webhook) {
        HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        for (int i = 1; i <= WORKERS; i++) {
            Worker worker = new Worker("worker-" + i, webhook.uri(), http);
            clients.add(threads.submit(() -> {
                worker.run(bootstrapServer, queue, () -> running);
                return null;
            }));
        }
        for (String name : SUBSCRIBERS) {
            Set<String> values = ConcurrentHashMap.newKeySet();
            valuesBySubscriber.put(name, values);
            subscribe(queue.topic(), name, record -> values.add(record.value()));
        }
        subscribe(queue.deadLetterTopic(), "dead-letter-monitor", record -> {
            DeadLetter letter = DeadLetter.of(record);
            if (letter.reason().equals(DeadLetter.EXHAUSTED)) {
                exhaustedDeliveryCounts.add(DeadLetter.deliveryCount(record));
            }
            deadLetters.add(letter);
            deadLetterPosition = record.offset() + 1;
        });
    }

    private void subscribe(String topic, String name, Consumer<ConsumerRecord<String, String>> listener) {
        Subscriber subscriber = new Subscriber(topic, name + "-" + suffix, listener);
        clients.add(threads.submit(() -> subscriber.run(bootstrapServer, () -> running)));
    }

    private boolean allWorkersAssigned() throws Exception {
        try {
            var group = admin.describeShareGroups(List.of(queue.group())).all().get().get(queue.group());
            return group.members().size() >= WORKERS
                    && group.members().stream().noneMatch(m -> m.assignment().topicPartitions().isEmpty());
        } catch (ExecutionException e) {
            if (e.getCause() instanceof GroupIdNotFoundException) {
                return false; // The first heartbeat creates the group.
            }
            throw e;
        }
    }

    /** Sends all messages, and returns the dead letters that they must cause. */
    private Set<DeadLetter> publish() throws Exception {
        List<Future<RecordMetadata>> results = new ArrayList<>();
        dueAtMillis = System.currentTimeMillis() + DELAY.toMillis();
        Map<String, Object> config = Map.of(ProducerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (Message message : messages) {
                boolean delayed = message.kind() == Kind.DELAYED;
                String topic = delayed ? queue.delayTopic() : queue.topic();
                var record = new ProducerRecord<>(topic, message.key(), message.value());
                if (delayed) {
                    record.headers().add("ottla-deliver-at", Long.toString(dueAtMillis).getBytes(US_ASCII));
                }
                results.add(producer.send(record));
            }
        }
        Set<DeadLetter> expected = new HashSet<>();
        for (int i = 0; i < messages.size(); i++) {
            Message message = messages.get(i);
            RecordMetadata sent = results.get(i).get();
            if (message.kind().deadLetterReason != null) {
                expected.add(new DeadLetter(message.key(), message.value(), queue.topic(), sent.partition(),
                        sent.offset(), queue.group(), message.kind().deadLetterReason));
            }
        }
        return expected;
    }

    private long deadLetterEndOffset() throws Exception {
        TopicPartition partition = new TopicPartition(queue.deadLetterTopic(), 0);
        return admin.listOffsets(Map.of(partition, OffsetSpec.latest())).all().get().get(partition).offset();
    }

    private void report(Webhook webhook) {
        print("Webhook requests: %s", webhook.requestsByWorker);
        valuesBySubscriber.forEach((name, values) -> print("%s received %d messages", name, values.size()));
        String row = "%-20s %9s %9s %10s %13s";
        print("%n" + row, "a message that", "messages", "requests", "delivered", "dead letters");
        for (Kind kind : Kind.values()) {
            Set<String> values =
                    messages.stream().filter(m -> m.kind() == kind).map(Message::value).collect(toSet());
            print(row, kind.description, values.size(),
                    values.stream().mapToInt(value -> webhook.requestsByBody.getOrDefault(value, 0)).sum(),
                    values.stream().filter(webhook.delivered::contains).count(),
                    deadLetters.stream().map(DeadLetter::value).filter(values::contains).count());
        }
    }

    private void verify(Webhook webhook, Set<DeadLetter> expectedDeadLetters, boolean complete) {
        Set<String> all = messages.stream().map(Message::value).collect(toSet());
        Set<String> deliverable = messages.stream()
                .filter(message -> message.kind().deadLetterReason == null)
                .map(Message::value)
                .collect(toSet());
        List<String> problems = new ArrayList<>();
        if (!complete) {
            problems.add("timeout after " + STEP_TIMEOUT.toSeconds() + " s");
        }
        compare("delivery count", Set.of(WorkQueue.DELIVERY_COUNT_LIMIT), exhaustedDeliveryCounts, problems);
        compare("dead letter", expectedDeadLetters, deadLetters, problems);
        compare("webhook delivery", deliverable, webhook.delivered, problems);
        valuesBySubscriber.forEach((name, values) -> compare("message of " + name, all, values, problems));
        checkTiming(webhook, problems);
        if (!problems.isEmpty()) {
            problems.stream().limit(20).forEach(System.err::println);
            throw new IllegalStateException(problems.size() + " checks failed");
        }
        print("%nVerified: %d deliveries, %d dead letters with their headers, and both subscriptions match "
                + "the input", deliverable.size(), expectedDeadLetters.size());
        print("Verified: each customer's orders in order, a backoff before each retry, and no early delivery");
    }

    /** Checks the order of each key, the wait before each retry, and the due time of each delayed message. */
    private void checkTiming(Webhook webhook, List<String> problems) {
        List<String> values = messages.stream().map(Message::value).toList();
        Map<String, Integer> lastIndexByKey = new HashMap<>();
        Map<String, Long> lastRequestByBody = new HashMap<>();
        for (Webhook.Request request : webhook.requests) {
            int index = values.indexOf(request.body());
            Message message = messages.get(index);
            Long previous = lastRequestByBody.put(request.body(), request.atMillis());
            if (previous != null && request.atMillis() - previous < WorkQueue.BACKOFF_MS * 0.75) {
                problems.add("retried without a backoff: " + request.body());
            }
            if (message.kind() == Kind.DELAYED) {
                if (request.atMillis() < dueAtMillis) {
                    problems.add("delivered early: " + request.body());
                }
            } else if (lastIndexByKey.merge(message.key(), index, Math::max) != index) {
                problems.add("delivered after a later order of its customer: " + request.body());
            }
        }
    }

    private static <T> void compare(String name, Set<T> expected, Set<T> actual, List<String> problems) {
        expected.stream().filter(item -> !actual.contains(item))
                .forEach(item -> problems.add("missing " + name + ": " + item));
        actual.stream().filter(item -> !expected.contains(item))
                .forEach(item -> problems.add("unexpected " + name + ": " + item));
    }

    /** Waits for `condition`, and returns `false` on timeout. Throws the exception of a failed client. */
    private boolean await(Callable<Boolean> condition) throws Exception {
        long start = System.nanoTime();
        while (!condition.call()) {
            for (Future<?> client : clients) {
                if (client.isDone()) {
                    client.get();
                }
            }
            if (System.nanoTime() - start > STEP_TIMEOUT.toNanos()) {
                return false;
            }
            Thread.sleep(100);
        }
        return true;
    }

    private static void print(String format, Object... arguments) {
        System.out.println(format.formatted(arguments));
    }
}
