package io.ottla.examples.activitytracking;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.StringSerializer;

/** The web server: serves the shop and the funnel, and produces each posted click to a topic. */
final class ShopServer implements AutoCloseable {
    private static final int MAX_BODY_BYTES = 1024;
    private static final String JSON = "application/json";

    private final ExecutorService threads = Executors.newFixedThreadPool(16);
    private final Producer<String, Click> producer;
    private final String clicksTopic;
    private final Funnel funnel;
    private final byte[] page;
    private final HttpServer server;

    /** Starts the server on a free port of the loopback interface. */
    ShopServer(String bootstrapServer, String clicksTopic, Serde<Click> clickSerde, Funnel funnel)
            throws IOException {
        this.clicksTopic = clicksTopic;
        this.funnel = funnel;
        try (InputStream in = ShopServer.class.getResourceAsStream("/shop.html")) {
            page = in.readAllBytes();
        }
        Map<String, Object> config = Map.of(ProducerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        producer = new KafkaProducer<>(config, new StringSerializer(), clickSerde.serializer());
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::handle);
        server.setExecutor(threads);
        server.start();
    }

    URI uri() {
        return URI.create("http://127.0.0.1:" + server.getAddress().getPort() + "/");
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            switch (exchange.getRequestMethod() + " " + exchange.getRequestURI().getPath()) {
                case "GET /" -> respond(exchange, 200, "text/html; charset=utf-8", page);
                case "GET /funnel" -> respond(exchange, 200, JSON, Json.write(funnel.totals()));
                case "POST /clicks" -> track(exchange);
                default -> reject(exchange, 404, "use GET /, GET /funnel or POST /clicks");
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void track(HttpExchange exchange) throws IOException, InterruptedException {
        Click click;
        try {
            click = readClick(exchange);
        } catch (IllegalArgumentException e) {
            reject(exchange, 400, e.getMessage());
            return;
        }
        try {
            // The key puts all clicks of a user into one partition, and the timestamp is the event time.
            producer.send(new ProducerRecord<>(clicksTopic, null, click.time(), click.user(), click)).get();
            exchange.sendResponseHeaders(204, -1);
        } catch (ExecutionException e) {
            reject(exchange, 503, "Kafka did not acknowledge the click: " + e.getCause().getMessage());
        }
    }

    private static Click readClick(HttpExchange exchange) throws IOException {
        // A browser does not let the pages of other sites post this content type.
        String type = exchange.getRequestHeaders().getFirst("Content-Type");
        if (type == null || !type.split(";", 2)[0].strip().equalsIgnoreCase(JSON)) {
            throw new IllegalArgumentException("Content-Type must be " + JSON);
        }
        byte[] body = exchange.getRequestBody().readNBytes(MAX_BODY_BYTES + 1);
        if (body.length > MAX_BODY_BYTES) {
            throw new IllegalArgumentException("the body must be at most " + MAX_BODY_BYTES + " bytes");
        }
        return Click.parse(body, System.currentTimeMillis());
    }

    private static void reject(HttpExchange exchange, int status, String reason) throws IOException {
        byte[] body = (reason + "\n").getBytes(StandardCharsets.UTF_8);
        respond(exchange, status, "text/plain; charset=utf-8", body);
    }

    private static void respond(HttpExchange exchange, int status, String type, byte[] body)
            throws IOException {
        exchange.getResponseHeaders().set("Content-Type", type);
        exchange.getResponseHeaders().set("Cache-Control", "no-store");
        exchange.sendResponseHeaders(status, body.length);
        exchange.getResponseBody().write(body);
    }

    @Override
    public void close() {
        server.stop(0);
        threads.shutdown();
        producer.close();
    }
}
