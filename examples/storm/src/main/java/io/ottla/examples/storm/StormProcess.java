package io.ottla.examples.storm;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.function.Predicate;
import org.apache.storm.LocalCluster;

/** A child JVM that runs {@link InvoiceTopology} in a {@link LocalCluster}, so that the demo can kill it. */
final class StormProcess implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(4);
    private static final int EXIT_CODE_SIGKILL = 128 + 9;

    private final Process process;
    private final String log;

    StormProcess(String log, String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-Djava.io.tmpdir=" + Files.createDirectories(Path.of("tmp").toAbsolutePath()),
                "-cp", System.getProperty("java.class.path"),
                StormProcess.class.getName()));
        command.addAll(List.of(arguments));
        this.log = log;
        process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(new File(log)).start();
    }

    /** Polls {@code probe} until its value satisfies {@code condition}. Fails if the child exits first. */
    <T> void await(String goal, Callable<T> probe, Predicate<T> condition) throws Exception {
        Instant deadline = Instant.now().plus(TIMEOUT);
        for (T value = probe.call(); !condition.test(value); value = probe.call()) {
            if (!process.isAlive()) {
                throw new DemoException("Storm exited with code %d; see %s", process.exitValue(), log);
            }
            if (Instant.now().isAfter(deadline)) {
                throw new DemoException("timeout: expected %s, found %s; see %s", goal, value, log);
            }
            Thread.sleep(100);
        }
    }

    /** Sends SIGKILL, and checks that the signal is what ended the process. */
    void kill() throws InterruptedException {
        if (process.destroyForcibly().waitFor() != EXIT_CODE_SIGKILL) {
            throw new DemoException("Storm exited with code %d; see %s", process.exitValue(), log);
        }
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }

    /** The entry point of the child. */
    public static void main(String[] args) throws Exception {
        Thread watchdog = new Thread(StormProcess::haltWhenParentExits);
        watchdog.setDaemon(true);
        watchdog.start();
        System.setProperty("log4j2.configurationFile", "demo-log4j2.properties");
        URL jar = InvoiceTopology.class.getProtectionDomain().getCodeSource().getLocation();
        System.setProperty("storm.jar", Path.of(jar.toURI()).toString());
        try {
            // As `storm local` does, this redirects StormSubmitter to a cluster inside this process.
            LocalCluster.withLocalModeOverride(() -> {
                InvoiceTopology.main(args);
                watchdog.join();
                return null;
            }, 0);
        } catch (Exception e) {
            // Storm's threads would keep the process alive, and the parent would wait for its timeout.
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    /** Standard input is a pipe from the parent, so it ends even if the parent is killed. */
    private static void haltWhenParentExits() {
        try {
            System.in.transferTo(OutputStream.nullOutputStream());
        } catch (IOException e) {
            e.printStackTrace();
        }
        Runtime.getRuntime().halt(1);
    }
}
