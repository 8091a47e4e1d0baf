package io.ottla.examples.hadoop;

import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.function.Predicate;

/** A child JVM that runs {@link HdfsLoader}, so that the demo can kill it. */
final class LoaderProcess implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(4);
    private static final int EXIT_CODE_SIGKILL = 128 + 9;

    private final Process process;
    private final String log;

    LoaderProcess(String log, String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-Djava.io.tmpdir=" + Files.createDirectories(Path.of("tmp").toAbsolutePath()),
                "-cp", System.getProperty("java.class.path"),
                LoaderProcess.class.getName()));
        command.addAll(List.of(arguments));
        this.log = log;
        process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(new File(log)).start();
    }

    /** Polls {@code probe} until its value satisfies {@code condition}. Fails if the child exits first. */
    <T> void await(String goal, Callable<T> probe, Predicate<T> condition) throws Exception {
        Instant deadline = Instant.now().plus(TIMEOUT);
        for (T value = probe.call(); !condition.test(value); value = probe.call()) {
            if (!process.isAlive()) {
                throw new DemoException("the loader exited with code %d; see %s", process.exitValue(), log);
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
            throw new DemoException("the loader exited with code %d; see %s", process.exitValue(), log);
        }
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }

    /** The entry point of the child. */
    public static void main(String[] args) throws Exception {
        Thread watchdog = new Thread(LoaderProcess::haltWhenParentExits);
        watchdog.setDaemon(true);
        watchdog.start();
        System.setProperty("log4j.configuration", "demo-log4j.properties");
        HdfsLoader.main(args);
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
