package adapter;

import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.TimeUnit;

/** One run of {@code ottla serve}. */
final class NodeProcess {
    private static final String JAAS_PROPERTY = "java.security.auth.login.config";

    private final Process process;
    private final Path addressFile;
    private final Path log;
    private volatile boolean hasStarted;

    /** Starts the process. It appends its output to {@code log}. */
    NodeProcess(Properties properties, Path log) throws IOException {
        this.log = log;

        Path directory = Files.createTempDirectory("node");
        Path configFile = directory.resolve("server.properties");
        addressFile = directory.resolve("address");
        try (var output = Files.newOutputStream(configFile)) {
            properties.store(output, null);
        }

        var command = new ProcessBuilder(System.getProperty("ottla.binary"), "serve");
        command.command().addAll(List.of("-c", configFile.toString()));
        command.command().addAll(List.of("--address-file", addressFile.toString()));
        command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()));

        // The test kit deletes its JAAS file after a test, but leaves the property set.
        String jaasFile = System.getProperty(JAAS_PROPERTY);
        if (jaasFile != null && Files.exists(Path.of(jaasFile))) {
            command.environment().put("KAFKA_OPTS", "-D" + JAAS_PROPERTY + "=" + jaasFile);
        }
        process = command.start();
    }

    boolean isAlive() {
        return process.isAlive();
    }

    /** Returns {@code true} if the process has exited after a successful start. */
    boolean hasCrashed() {
        return hasStarted && !isAlive();
    }

    /** Waits until the node serves clients. */
    void awaitReady() throws IOException, InterruptedException {
        Await.until("the node is ready", () -> !isAlive() || Files.exists(addressFile));
        finishStart();
    }

    /** Waits until the node accepts connections, which a controller does even without a quorum. */
    void awaitListening(int port) throws IOException, InterruptedException {
        Await.until("the node listens", () -> !isAlive() || isListening(port));
        finishStart();
    }

    /** Shuts the node down in a controlled way. Returns {@code false} if it had to be killed. */
    boolean stop() throws InterruptedException {
        process.destroy();
        boolean hasExited = process.waitFor(Await.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        kill();
        return hasExited;
    }

    void kill() {
        process.destroyForcibly().onExit().join();
    }

    private void finishStart() throws IOException {
        if (isAlive()) {
            hasStarted = true;
            return;
        }

        // The lines of the log begin with a time, unlike the error with which the process exits.
        List<String> error = Files.readAllLines(log).stream()
                .filter(line -> !line.matches("\\d{4}-.*"))
                .toList();
        throw new IllegalStateException("the node did not start: " + String.join("\n", error));
    }

    private static boolean isListening(int port) {
        try (var socket = new Socket("localhost", port)) {
            return socket.isConnected();
        } catch (IOException refused) {
            return false;
        }
    }
}
