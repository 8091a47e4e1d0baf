package io.ottla.examples.flink;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.JobManagerOptions;
import org.apache.flink.configuration.RestOptions;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** A child JVM that runs {@link BalanceJob} in a Flink MiniCluster, so that the demo can kill it. */
final class JobProcess implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(10);

    private final Process process;
    private final Path log;
    private final long startNanos = System.nanoTime();

    private JobProcess(Process process, Path log) {
        this.process = process;
        this.log = log;
    }

    /** The entry point of the child: {@code HOST:PORT INPUT OUTPUT CHECKPOINTS_URI [RESTORE_URI]}. */
    public static void main(String[] args) throws Exception {
        haltWithParent();
        Configuration config = new Configuration();
        // Keeps the MiniCluster's REST endpoint and blob server off the network.
        config.set(RestOptions.BIND_ADDRESS, "localhost");
        config.set(JobManagerOptions.BIND_HOST, "localhost");
        config.set(CheckpointingOptions.CHECKPOINTS_DIRECTORY, args[3]);
        if (args.length > 4) {
            config.set(StateRecoveryOptions.SAVEPOINT_PATH, args[4]);
        }
        // The kill is the only expected failure: an automatic restart would hide any other.
        config.set(RestartStrategyOptions.RESTART_STRATEGY, "none");
        BalanceJob.run(StreamExecutionEnvironment.createLocalEnvironment(2, config),
                args[0], args[1], args[2]);
    }

    /** Starts the job, with its output in {@code log} and the arguments of {@link #main}. */
    static JobProcess start(Path directory, Path log, String... arguments) throws IOException {
        List<String> command = new ArrayList<>();
        command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        command.add("--add-opens=java.base/java.util=ALL-UNNAMED");
        command.add("-Dorg.slf4j.simpleLogger.showDateTime=true");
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
