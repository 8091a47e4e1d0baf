package io.ottla.examples.activitytracking;

import io.ottla.examples.activitytracking.Funnel.Totals;
import io.ottla.examples.activitytracking.Sessionizer.Session;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.TopicConfig;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.streams.KafkaStreams;

/** The demo driver: starts the shop, posts the clicks of simulated visitors, and verifies the funnel. */
public final class Demo {
    private static final String USAGE = """
            Usage: java -jar activity-tracking.jar [--bootstrap-server HOST:PORT] [--registry URL] [--serve]
              --bootstrap-server HOST:PORT  the cluster to use (default: localhost:9092)
              --registry URL                its schema registry (default: http://localhost:8081)
              --serve                       keep the shop running after the simulated visitors""";
    private static final int VISITORS = 150;
    private static final Duration TIMEOUT = Duration.ofMinutes(3);
    private static final String JSON = "application/json";
    private static final List<String> INVALID_BODIES = List.of(
            "",
            "{\"user\":",
            "{\"step\":\"visit\"}",
            "{\"user\":\"<script>\",\"step\":\"visit\"}",
            "{\"user\":\"eve\",\"step\":\"refund\"}",
            "{\"user\":\"eve\",\"step\":\"visit\",\"admin\":true}",
            "{\"user\":\"eve\",\"step\":\"visit\",\"time\":\"now\"}",
            "{\"user\":\"eve\",\"step\":\"visit\",\"time\":1000000000000}",
            "{\"user\":\"eve\",\"step\":\"visit\",\"time\":9000000000000}",
            "{\"user\":\"eve\",\"step\":\"visit\"}" + " ".repeat(2000));

    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final URI shop;
    private final KafkaStreams sessionizer;
    private final Funnel funnel;

    /** A failure that is reported without a stack trace. */
    private static final class DemoException extends Exception {
        DemoException(String message) {
            super(message);
        }
    }

    private Demo(URI shop, KafkaStreams sessionizer, Funnel funnel) {
        this.shop = shop;
        this.sessionizer = sessionizer;
        this.funnel = funnel;
    }

    public static void main(String[] args) throws InterruptedException {
        String bootstrapServer = "localhost:9092";
        String registry = "http://localhost:8081";
        boolean serve = false;
        for (int i = 0; i < args.length; i++) {
            if (args[i].equals("--bootstrap-server") && i + 1 < args.length) {
                bootstrapServer = args[++i];
            } else if (args[i].equals("--registry") && i + 1 < args.length) {
                registry = args[++i];
            } else if (args[i].equals("--serve")) {
                serve = true;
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
            run(bootstrapServer, URI.create(registry), serve);
        } catch (DemoException | ExecutionException | IOException | KafkaException e) {
            Throwable cause = e instanceof ExecutionException ? e.getCause() : e;
            System.err.println("Error: " + (cause instanceof DemoException ? cause.getMessage() : cause));
            System.exit(1);
        }
    }

    private static void run(String bootstrapServer, URI registry, boolean serve)
            throws DemoException, ExecutionException, IOException, InterruptedException {
        String suffix = UUID.randomUUID().toString().substring(0, 8);
        String clicks = "clicks-" + suffix;
        String sessions = "sessions-" + suffix;
        createTopics(bootstrapServer, clicks, sessions);
        Serde<Click> clickSerde;
        try {
            clickSerde = ClickSchema.register(registry, clicks);
        } catch (ConnectException e) {
            throw new DemoException("no schema registry at " + registry + "; pass --registry URL");
        }
        try (var sessionizer = Sessionizer.create(bootstrapServer, clicks, clickSerde, sessions);
                var funnel = new Funnel(bootstrapServer, sessions);
                var server = new ShopServer(bootstrapServer, clicks, clickSerde, funnel)) {
            sessionizer.start();
            System.out.println("Started Kafka Streams, and the shop at " + server.uri());
            Demo demo = new Demo(server.uri(), sessionizer, funnel);
            Visitors visitors = new Visitors(VISITORS);
            demo.postInvalidClicks();
            demo.postClicks(visitors);
            demo.verify(visitors);
            if (serve) {
                demo.serve();
            }
        }
    }

    private static void createTopics(String bootstrapServer, String clicks, String sessions)
            throws DemoException, ExecutionException, InterruptedException {
        Map<String, Object> config = Map.of(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        try (Admin admin = Admin.create(config)) {
            admin.describeCluster(new DescribeClusterOptions().timeoutMs(10_000)).nodes().get();
        } catch (ExecutionException | KafkaException e) {
            throw new DemoException(
                    "no broker at " + bootstrapServer + "; start one, or pass --bootstrap-server HOST:PORT");
        }
        List<NewTopic> topics = List.of(
                new NewTopic(clicks, Optional.of(3), Optional.empty())
                        .configs(Map.of("ottla.value.schema.validation", "payload")),
                new NewTopic(sessions, Optional.of(3), Optional.empty())
                        .configs(Map.of(TopicConfig.CLEANUP_POLICY_CONFIG, "compact,delete")));
        try (Admin admin = Admin.create(config)) {
            admin.createTopics(topics).all().get();
        }
        System.out.println("Created topics " + clicks + " and " + sessions);
    }

    private void postInvalidClicks() throws DemoException, IOException, InterruptedException {
        for (String body : INVALID_BODIES) {
            post(JSON, body, 400);
        }
        post("text/plain", "{\"user\":\"eve\",\"step\":\"visit\"}", 400);
        System.out.println("Posted " + (INVALID_BODIES.size() + 1) + " invalid clicks; each got status 400");
    }

    private void postClicks(Visitors visitors) throws ExecutionException, InterruptedException {
        List<Callable<Integer>> tasks = new ArrayList<>();
        for (List<Click> clicks : visitors.clicksByUser()) {
            tasks.add(() -> {
                for (Click click : clicks) {
                    post(JSON, new String(Json.write(click), StandardCharsets.UTF_8), 204);
                }
                return clicks.size();
            });
        }
        ExecutorService threads = Executors.newFixedThreadPool(12);
        try {
            int posted = 0;
            for (Future<Integer> visitor : tasks.stream().map(threads::submit).toList()) {
                posted += visitor.get();
            }
            System.out.printf("Posted %d clicks of %d visitors, some out of order%n", posted, VISITORS);
        } finally {
            threads.shutdownNow();
        }
    }

    private void post(String type, String body, int expectedStatus)
            throws DemoException, IOException, InterruptedException {
        var request = request("clicks").header("Content-Type", type).POST(BodyPublishers.ofString(body));
        var response = http.send(request.build(), BodyHandlers.ofString());
        if (response.statusCode() != expectedStatus) {
            throw new DemoException("posting %s returned status %d instead of %d: %s"
                    .formatted(body.strip(), response.statusCode(), expectedStatus, response.body().strip()));
        }
    }

    private HttpRequest.Builder request(String path) {
        return HttpRequest.newBuilder(shop.resolve(path)).timeout(TIMEOUT);
    }

    private void verify(Visitors visitors) throws DemoException, IOException, InterruptedException {
        System.out.println("Waiting for the sessions");
        Map<String, Session> expected = visitors.expectedSessions();
        Instant deadline = Instant.now().plus(TIMEOUT);
        // Updates arrive on several partitions, so the view passes through intermediate states.
        while (!funnel.sessions().equals(expected)) {
            if (Instant.now().isAfter(deadline)) {
                throw new DemoException("timeout waiting for the sessions" + difference(expected));
            }
            poll();
        }
        byte[] body = http.send(request("funnel").build(), BodyHandlers.ofByteArray()).body();
        Totals totals = Json.read(body, Totals.class);
        print(totals);
        if (!totals.equals(visitors.expectedTotals())) {
            throw new DemoException("the funnel is " + totals + " instead of " + visitors.expectedTotals());
        }
        System.out.printf(
                "%nVerified: all %d sessions and the page's funnel equal those computed from the %d clicks%n",
                expected.size(), totals.clicks());
    }

    private String difference(Map<String, Session> expected) {
        Map<String, Session> actual = funnel.sessions();
        TreeSet<String> keys = new TreeSet<>(expected.keySet());
        keys.addAll(actual.keySet());
        keys.removeIf(key -> Objects.equals(expected.get(key), actual.get(key)));
        StringBuilder text = new StringBuilder("; " + keys.size() + " differ, starting with:");
        for (String key : keys.stream().limit(10).toList()) {
            text.append("%n  %s: expected %s, got %s".formatted(key, expected.get(key), actual.get(key)));
        }
        return text.toString();
    }

    /** Prints the funnel whenever it has changed, until the process is stopped. */
    private void serve() throws DemoException {
        System.out.println("\nOpen " + shop + " and click; press Ctrl-C to stop");
        Totals printed = funnel.totals();
        while (true) {
            poll();
            Totals totals = funnel.totals();
            // Fewer clicks than before mean that a tombstone has arrived before its replacement.
            if (totals.clicks() > printed.clicks()) {
                print(totals);
                printed = totals;
            }
        }
    }

    private void poll() throws DemoException {
        if (sessionizer.state().hasStartedOrFinishedShuttingDown()) {
            throw new DemoException("Kafka Streams has stopped; see clients.log");
        }
        funnel.poll(Duration.ofMillis(200));
    }

    private static void print(Totals totals) {
        long all = Math.max(totals.reached().get(Step.VISIT), 1);
        System.out.printf("%n%-9s %8s  (%d clicks)%n", "step", "sessions", totals.clicks());
        for (Step step : Step.values()) {
            long sessions = totals.reached().get(step);
            long percent = Math.round(100.0 * sessions / all);
            String bar = "#".repeat((int) percent / 2);
            System.out.printf("%-9s %8d  %3d%%  %s%n", step, sessions, percent, bar);
        }
    }
}
