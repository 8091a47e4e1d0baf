package io.ottla.examples.testing;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** A JUnit extension that gives each test its own broker. */
final class OttlaBroker implements BeforeEachCallback, AfterEachCallback {
    private final List<String> command = new ArrayList<>(List.of(
            System.getenv().getOrDefault("OTTLA_BIN", "ottla"),
            "serve", "--ephemeral", "--log-level", "warn", "--address-file", "-"));
    private Process process;
    private String address;

    /** Each topic is written as {@code NAME:PARTITIONS}. */
    OttlaBroker(String... topics) {
        for (String topic : topics) {
            command.addAll(List.of("--topic", topic));
        }
    }

    String bootstrapServers() {
        return address;
    }

    @Override
    public void beforeEach(ExtensionContext context) throws IOException {
        process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        address = process.inputReader().readLine();
        if (address == null) {
            throw new IOException("the broker did not start; its error is on standard error");
        }
    }

    @Override
    public void afterEach(ExtensionContext context) throws InterruptedException {
        if (process != null) {
            process.destroy();
            process.waitFor();
        }
    }
}
