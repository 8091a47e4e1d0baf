package io.ottla.examples.messaging;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Pattern;

/** The demo's HTTP server, which receives the workers' requests and fails some of them. */
final class Webhook implements AutoCloseable {
    private static final Pattern ORDER = Pattern.compile("\\{\"order\":\\d+,\"cents\":\\d+}");

    /** Bodies of the requests that succeeded. */
    final Set<String> delivered = ConcurrentHashMap.newKeySet();

    final Map<String, Integer> requestsByWorker = new ConcurrentSkipListMap<>();
    final Map<String, Integer> requestsByBody = new ConcurrentHashMap<>();

    /** All requests, in the order of their arrival. */
    final List<Request> requests = new CopyOnWriteArrayList<>();

    record Request(String body, long atMillis) {}

    private final Map<String, Integer> failures;
    private final HttpServer server;

    /** Starts the server. `failures` maps a body to the number of its requests that get status 503. */
    Webhook(Map<String, Integer> failures) throws IOException {
        this.failures = failures;
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/orders", this::handle);
        server.start();
    }

    URI uri() {
        return URI.create("http://127.0.0.1:" + server.getAddress().getPort() + "/orders");
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            String body = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
            requestsByWorker.merge(exchange.getRequestHeaders().getFirst("User-Agent"), 1, Integer::sum);
            requests.add(new Request(body, System.currentTimeMillis()));
            int attempt = requestsByBody.merge(body, 1, Integer::sum);
            int status;
            if (!ORDER.matcher(body).matches()) {
                status = 400;
            } else if (attempt <= failures.getOrDefault(body, 0)) {
                status = 503;
            } else {
                delivered.add(body);
                status = 204;
            }
            exchange.sendResponseHeaders(status, -1);
        }
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
