package io.ottla.examples.spark;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.spark.launcher.JavaModuleOptions;

/** A child JVM that runs {@link InvoiceJob} in Spark's local mode, so that the demo can kill it. */
final class JobProcess implements AutoCloseable {
    /** The Spark settings for two local threads, without a web UI or a port that other hosts can reach. */
    static final Map<String, String> LOCAL_MODE =
            Map.of("spark.master", "local[2]", "spark.ui.enabled", "false", "spark.driver.host", "127.0.0.1");

    private static final Duration TIMEOUT = Duration.ofMinutes(10);

    private final Process process;
    private final Path log;
    private final long startNanos = System.nanoTime();

    private JobProcess(Process process, Path log) {
        this.process = process;
        this.log = log;
    }

    /** The entry point of the child. */
    public static void main(String[] args) throws Exception {
        haltWithParent();
        LOCAL_MODE.forEach(System::setProperty);
        InvoiceJob.main(args);
    }

    /** Starts the job, with its output in {@code log} and the arguments of {@link InvoiceJob}. */
    static JobProcess start(Path directory, Path log, String... arguments) throws IOException {
        List<String> command = new ArrayList<>();
        command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        // The JVM options that spark-submit would add.
        command.addAll(List.of(JavaModuleOptions.defaultModuleOptionArray()));
        // The run is mostly startup, for which the optimizing compiler costs more CPU time than it saves.
        command.add("-XX:TieredStopAtLevel=1");
        // A killed JVM leaves its temporary files behind.
        command.add("-Djava.io.tmpdir=" + Files.createDirectories(directory.resolve("tmp")));
        command.addAll(List.of("-cp", System.getProperty("java.class.path"), JobProcess.class.getName()));
        command.addAll(List.of(arguments));
        ProcessBuilder builder = new ProcessBuilder(command).redirectErrorStream(true);
        return new JobProcess(builder.redirectOutput(log.toFile()).start(), log);
    }

    /** Throws if the job has exited, or has run for longer than the timeout. */
    void checkRunning(String progress) {
        if (!process.isAlive()) {
            throw new DemoException("the job exited with %d at %s; see %s",
                    process.exitValue(), progress, log);
        }
        if (System.nanoTime() - startNanos > TIMEOUT.toNanos()) {
            throw new DemoException("timeout after %d s at %s; see %s", TIMEOUT.toSeconds(), progress, log);
        }
    }

    /** Sends SIGKILL, and waits until the process has exited. */
    void kill() {
        process.destroyForcibly().onExit().join();
    }

    @Override
    public void close() {
        kill();
    }

    /** Halts the child when its standard input closes, so that it cannot outlive even a killed demo. */
    private static void haltWithParent() {
        Thread watcher = new Thread(() -> {
            try {
                System.in.transferTo(OutputStream.nullOutputStream());
            } catch (IOException e) {
                e.printStackTrace();
            }
            Runtime.getRuntime().halt(1);
        }, "parent-watcher");
        watcher.setDaemon(true);
        watcher.start();
    }
}
