package io.ottla.examples.logaggregation;

import io.ottla.examples.logaggregation.ErrorCounter.Counts;
import io.ottla.examples.logaggregation.ErrorCounter.LogLine;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.TopicConfig;

/** The demo driver: grows the log files while Kafka Connect tails them, and verifies the counts. */
public final class Demo {
    private static final String USAGE = """
            Usage: java -jar log-aggregation.jar [--bootstrap-server HOST:PORT]
              --bootstrap-server HOST:PORT  the cluster to use (default: localhost:9092)""";
    private static final int ROUNDS = 5;
    private static final int REQUESTS_PER_ROUND = 2000;
    private static final Duration TIMEOUT = Duration.ofMinutes(3);

    private final List<Service> services;
    private final ErrorCounter counter;
    private final Map<String, List<String>> consumed = new HashMap<>();

    /** A failure that is reported without a stack trace. */
    private static final class DemoException extends Exception {
        DemoException(String message) {
            super(message);
        }
    }

    private Demo(ErrorCounter counter) throws IOException {
        this.counter = counter;
        this.services = List.of(
                new Service("checkout", 0.02), new Service("payments", 0.08), new Service("search", 0.005));
    }

    public static void main(String[] args) throws InterruptedException {
        String bootstrapServer = "localhost:9092";
        for (int i = 0; i < args.length; i++) {
            if (args[i].equals("--bootstrap-server") && i + 1 < args.length) {
                bootstrapServer = args[++i];
            } else if (args[i].equals("--help")) {
                System.out.println(USAGE);
                return;
            } else {
                System.err.println("Error: unknown or incomplete argument " + args[i] + "\n" + USAGE);
                System.exit(2);
            }
        }
        System.setProperty("org.slf4j.simpleLogger.logFile", "clients.log");
        System.setProperty("org.slf4j.simpleLogger.showDateTime", "true");
        try {
            String topic = createTopic(bootstrapServer);
            try (ErrorCounter counter = new ErrorCounter(bootstrapServer, topic)) {
                new Demo(counter).run(bootstrapServer, topic);
            }
        } catch (DemoException e) {
            System.err.println("Error: " + e.getMessage());
            System.exit(1);
        } catch (ExecutionException | IOException | KafkaException e) {
            System.err.println("Error: " + (e instanceof ExecutionException ? e.getCause() : e));
            System.exit(1);
        }
    }

    private static String createTopic(String bootstrapServer)
            throws DemoException, ExecutionException, InterruptedException {
        Map<String, Object> config = Map.of(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        try (Admin admin = Admin.create(config)) {
            admin.describeCluster(new DescribeClusterOptions().timeoutMs(10_000)).nodes().get();
        } catch (ExecutionException | KafkaException e) {
            throw new DemoException(
                    "no broker at " + bootstrapServer + "; start one, or pass --bootstrap-server HOST:PORT");
        }
        String retention = Long.toString(Duration.ofDays(3).toMillis());
        String name = "logs-" + UUID.randomUUID().toString().substring(0, 8);
        NewTopic topic = new NewTopic(name, Optional.of(3), Optional.empty())
                .configs(Map.of(TopicConfig.RETENTION_MS_CONFIG, retention));
        try (Admin admin = Admin.create(config)) {
            admin.createTopics(List.of(topic)).all().get();
        }
        System.out.println("Created topic " + name);
        return name;
    }

    private void run(String bootstrapServer, String topic)
            throws DemoException, IOException, InterruptedException {
        List<String> names = services.stream().map(Service::name).toList();
        System.out.println("Starting Kafka Connect to tail the log files of " + String.join(", ", names));
        try (ConnectWorker worker = new ConnectWorker(bootstrapServer, topic, names)) {
            // Each round starts after the previous one has arrived, so Connect must follow growing files.
            for (int round = 1; round <= ROUNDS; round++) {
                for (Service service : services) {
                    service.handleRequests(REQUESTS_PER_ROUND);
                }
                Instant deadline = Instant.now().plus(TIMEOUT);
                while (total(counter.counts()).lines() < total(written()).lines()) {
                    if (!worker.isAlive()) {
                        throw new DemoException("Kafka Connect has exited; see " + ConnectWorker.LOG);
                    }
                    poll(deadline);
                }
                Counts total = total(counter.counts());
                System.out.printf(
                        "  The files grew (%d of %d): %5d lines consumed, %4d errors%n",
                        round, ROUNDS, total.lines(), total.errors());
            }
        }
        // With the worker stopped, the topic is complete. Any remaining record would be a duplicate.
        Instant deadline = Instant.now().plus(TIMEOUT);
        while (!counter.isAtEnd()) {
            poll(deadline);
        }
        printTable();
        verify();
    }

    private void poll(Instant deadline) throws DemoException, IOException {
        if (Instant.now().isAfter(deadline)) {
            throw new DemoException("timeout waiting for log lines; see " + ConnectWorker.LOG + difference());
        }
        for (LogLine log : counter.poll(Duration.ofMillis(200))) {
            consumed.computeIfAbsent(log.service(), service -> new ArrayList<>()).add(log.line());
        }
    }

    private void printTable() {
        String row = "%-10s %8s %9s %8s%n";
        System.out.printf("%n" + row, "service", "lines", "warnings", "errors");
        counter.counts().forEach((name, counts) ->
                System.out.printf(row, name, counts.lines(), counts.warnings(), counts.errors()));
        System.out.println();
    }

    private void verify() throws DemoException, IOException {
        if (!counter.counts().equals(written())) {
            throw new DemoException("the counts differ" + difference());
        }
        for (Service service : services) {
            List<String> expected = Files.readAllLines(service.file());
            List<String> actual = consumed.get(service.name());
            for (int i = 0; i < expected.size(); i++) {
                if (!expected.get(i).equals(actual.get(i))) {
                    throw new DemoException("line %d of %s differs%n  written:  %s%n  consumed: %s"
                            .formatted(i + 1, service.file(), expected.get(i), actual.get(i)));
                }
            }
        }
        System.out.printf(
                "Verified: the counts equal the services' own, and all %d lines match the files, in order%n",
                total(written()).lines());
    }

    private Map<String, Counts> written() {
        Map<String, Counts> written = new TreeMap<>();
        services.forEach(service -> written.put(service.name(), service.written()));
        return written;
    }

    private String difference() {
        return "\n  written:  " + written() + "\n  consumed: " + counter.counts();
    }

    private static Counts total(Map<String, Counts> counts) {
        return counts.values().stream().reduce(Counts.ZERO, Counts::plus);
    }
}
