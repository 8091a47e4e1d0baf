package io.ottla.examples.streamprocessing;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;

/** `PaymentJoin` in a JVM of its own, so that the demo can kill it. */
final class ChildProcess implements AutoCloseable {
    private final Process process;
    private final String logFile;

    ChildProcess(String bootstrapServer, String suffix, String logFile) throws IOException {
        this.logFile = logFile;
        // RocksDB unpacks its native library into the temporary directory, and a killed JVM leaves it there.
        Path temporary = Files.createDirectories(Path.of("tmp").toAbsolutePath());
        process = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "-Xmx512m",
                        "-Djava.io.tmpdir=" + temporary,
                        "-Dorg.slf4j.simpleLogger.logFile=System.err",
                        "-cp", System.getProperty("java.class.path"),
                        ChildProcess.class.getName(), bootstrapServer, suffix, "1")
                .redirectErrorStream(true)
                .redirectOutput(new File(logFile))
                .start();
    }

    void checkAlive() {
        if (!process.isAlive()) {
            throw new IllegalStateException(
                    "the application exited with status " + process.exitValue() + "; see " + logFile);
        }
    }

    /** Sends SIGTERM, and waits for the clean shutdown. */
    void stop() throws InterruptedException {
        // `Process.destroy` would also close the child's standard input, which halts it.
        process.toHandle().destroy();
        if (!process.waitFor(2, TimeUnit.MINUTES)) {
            throw new IllegalStateException("the application did not shut down; see " + logFile);
        }
    }

    /** Sends SIGKILL, and returns the exit status. */
    int kill() {
        process.toHandle().destroyForcibly();
        return process.onExit().join().exitValue();
    }

    @Override
    public void close() {
        kill();
    }

    /** Entry point of the child. Its standard input ends when the demo exits, even if the demo is killed. */
    public static void main(String[] args) throws IOException {
        PaymentJoin.main(args);
        System.in.readAllBytes();
        Runtime.getRuntime().halt(1);
    }
}
