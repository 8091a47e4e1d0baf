package io.ottla.examples.logaggregation;

import io.ottla.examples.logaggregation.ErrorCounter.Counts;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;

/** A simulated service. It only appends to its log file, and has no Kafka client. */
final class Service {
    private final String name;
    private final double errorRate;
    private final Random random;
    private long requests;
    private Counts written = Counts.ZERO;

    /** Creates the service with an empty log file. {@code errorRate} is the share of requests that fail. */
    Service(String name, double errorRate) throws IOException {
        this.name = name;
        this.errorRate = errorRate;
        this.random = new Random(name.hashCode());
        Files.createDirectories(file().getParent());
        Files.writeString(file(), "");
    }

    String name() {
        return name;
    }

    Path file() {
        return Path.of("logs", name + ".log");
    }

    /** Returns the totals of the file, counted while writing it and not by parsing it. */
    Counts written() {
        return written;
    }

    /** Appends the log entries of {@code count} requests. */
    void handleRequests(int count) throws IOException {
        List<String> lines = new ArrayList<>();
        int warnings = 0;
        int errors = 0;
        for (int i = 0; i < count; i++) {
            requests++;
            double outcome = random.nextDouble();
            if (outcome < errorRate) {
                errors++;
                lines.add(entry("ERROR", "failed with status 500"));
                lines.add("java.net.SocketTimeoutException: Read timed out");
                lines.add("\tat shop." + name + ".Database.query(Database.java:42)");
            } else if (outcome < errorRate + 0.05) {
                warnings++;
                // A search for the word ERROR would count this line by mistake.
                lines.add(entry("WARN", "was retried after \"ERROR 1213: deadlock\""));
            } else {
                lines.add(entry("INFO", "completed in " + random.nextInt(2, 80) + " ms"));
            }
        }
        Files.write(file(), lines, StandardOpenOption.APPEND);
        written = written.plus(new Counts(lines.size(), warnings, errors));
    }

    private String entry(String level, String message) {
        Instant now = Instant.now().truncatedTo(ChronoUnit.MILLIS);
        return "%s %-5s Request %s %s".formatted(now, level, requests, message);
    }
}
