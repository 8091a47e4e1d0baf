package io.ottla.examples.logaggregation;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.connect.cli.ConnectStandalone;

/** A standalone Kafka Connect worker in a child process, as {@code connect-standalone.sh} starts it. */
final class ConnectWorker implements AutoCloseable {
    static final String LOG = "connect.log";

    private final Process process;

    /** Starts a worker with one connector per service, configured by the files in {@code config/}. */
    ConnectWorker(String bootstrapServer, String topic, List<String> services) throws IOException {
        // The log files are new, so the positions of an earlier run do not apply.
        Files.deleteIfExists(Path.of("connect.offsets"));
        List<String> command = new ArrayList<>(List.of(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-Xmx512m",
                "-Dorg.slf4j.simpleLogger.showDateTime=true",
                "-cp", System.getProperty("java.class.path"),
                ConnectWorker.class.getName()));
        command.add(configure(
                "worker", Map.of("bootstrap.servers", bootstrapServer, "listeners", "http://127.0.0.1:0")));
        for (String service : services) {
            command.add(configure(service, Map.of("topic", topic)));
        }
        process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(new File(LOG)).start();
    }

    /** Writes a copy of {@code config/NAME.properties} with this run's values, and returns its path. */
    private static String configure(String name, Map<String, String> overrides) throws IOException {
        String source = "config/" + name + ".properties";
        Properties properties = new Properties();
        try (InputStream in = ConnectWorker.class.getResourceAsStream("/" + source)) {
            properties.load(in);
        }
        properties.putAll(overrides);
        Path copy = Files.createDirectories(Path.of("run-config")).resolve(name + ".properties");
        try (OutputStream out = Files.newOutputStream(copy)) {
            properties.store(out, "Generated from " + source);
        }
        return copy.toString();
    }

    boolean isAlive() {
        return process.isAlive();
    }

    /** Stops the worker with SIGTERM, or with SIGKILL if it is still running after 30 seconds. */
    @Override
    public void close() throws InterruptedException {
        process.destroy();
        if (!process.waitFor(30, TimeUnit.SECONDS)) {
            process.destroyForcibly().waitFor();
        }
    }

    /** Entry point of the child process: Kafka's own, except that it exits when the parent does. */
    public static void main(String[] args) {
        Thread watchdog = new Thread(() -> {
            try {
                // The parent never writes to this pipe, so the call returns when the parent's end closes.
                System.in.readAllBytes();
            } catch (IOException e) {
                e.printStackTrace();
            }
            System.exit(0);
        });
        watchdog.setDaemon(true);
        watchdog.start();
        ConnectStandalone.main(args);
    }
}
