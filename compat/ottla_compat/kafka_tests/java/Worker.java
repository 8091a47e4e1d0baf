package adapter;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs tests, one at a time: {@code Worker LOG_DIRECTORY}.
 *
 * <p>Each line of the input is a JSON array of JUnit's unique ids. The output has a {@link Report} for each
 * test, and for each class or method that failed outside a test, and then an empty line.
 */
public final class Worker implements TestExecutionListener {
    /**
     * The result of a test.
     *
     * @param failure the stack trace, or {@code null} if the test passed
     * @param crashes the nodes that exited or hung
     * @param logs the directory with the nodes' logs, or {@code null} if the test passed
     */
    public record Report(String id, String failure, List<String> crashes, String logs) {}

    private static final String AUTODETECTION = "junit.jupiter.extensions.autodetection.";
    private static final ObjectMapper JSON = new ObjectMapper();

    private final PrintStream output = System.out;
    private final Path logDirectory;

    private Worker(Path logDirectory) {
        this.logDirectory = logDirectory;
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        var worker = new Worker(Path.of(arguments[0]));
        var input = new BufferedReader(new InputStreamReader(System.in));

        // The tests of the tools use both streams.
        System.setIn(InputStream.nullInputStream());
        System.setOut(System.err);

        Launcher launcher = LauncherFactory.create();
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            var selectors = Arrays.stream(JSON.readValue(line, String[].class))
                    .map(DiscoverySelectors::selectUniqueId)
                    .toList();
            var request = request()
                    .configurationParameter(AUTODETECTION + "exclude", "*DryRun")
                    .selectors(selectors);
            launcher.execute(request.build(), worker);
            Nodes.removeAll();
            worker.output.println();
        }
        Runtime.getRuntime().halt(0);
    }

    /** Returns a request with the settings of Kafka's own build. Some tests parse their display name. */
    static LauncherDiscoveryRequestBuilder request() {
        return LauncherDiscoveryRequestBuilder.request()
                .configurationParameter(AUTODETECTION + "enabled", "true")
                .configurationParameter(
                        "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
                .configurationParameter("junit.jupiter.execution.timeout.default", "5m");
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        Nodes.beginTest();
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        String failure = result.getThrowable().map(Utils::stackTrace).orElse(null);
        if (!test.isTest() && failure == null) {
            return;
        }
        if (failure == null && !Nodes.hasTestUsedNode()) {
            failure = "the test started no node";
        }

        try {
            List<String> crashes = Nodes.crashes();
            String logs = failure == null && crashes.isEmpty() ? null : saveLogs();
            Nodes.removeStoppedClusters();
            output.println(JSON.writeValueAsString(new Report(test.getUniqueId(), failure, crashes, logs)));
        } catch (IOException failed) {
            throw new UncheckedIOException(failed);
        }
    }

    private String saveLogs() throws IOException {
        Path directory = Files.createTempDirectory(logDirectory, "nodes-");
        Nodes.copyLogs(directory);
        return directory.toString();
    }
}
