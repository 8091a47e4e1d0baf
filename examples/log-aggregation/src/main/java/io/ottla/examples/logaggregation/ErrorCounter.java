package io.ottla.examples.logaggregation;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The consumer of the log topic, which counts lines, warnings and errors per service. */
final class ErrorCounter implements AutoCloseable {
    /** The value of a record, as the connectors' transforms build it. */
    record LogLine(String service, String line) {}

    /** The totals of one service. */
    record Counts(long lines, long warnings, long errors) {
        static final Counts ZERO = new Counts(0, 0, 0);

        Counts plus(Counts other) {
            return new Counts(lines + other.lines, warnings + other.warnings, errors + other.errors);
        }
    }

    /** The start of a log entry: a timestamp and a level. The lines of a stack trace have neither. */
    private static final Pattern ENTRY = Pattern.compile("\\d{4}-\\S+ +([A-Z]+) ");
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Consumer<String, String> consumer;
    private final Map<String, Counts> counts = new TreeMap<>();

    ErrorCounter(String bootstrapServer, String topic) {
        Map<String, Object> config = Map.of(
                ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer,
                ConsumerConfig.GROUP_ID_CONFIG, topic + "-error-counter",
                ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest");
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }

    /** Counts the next batch of lines, and returns it. The batch is empty if none arrives in time. */
    List<LogLine> poll(Duration timeout) throws IOException {
        List<LogLine> batch = new ArrayList<>();
        for (var record : consumer.poll(timeout)) {
            LogLine log = JSON.readValue(record.value(), LogLine.class);
            Matcher entry = ENTRY.matcher(log.line());
            String level = entry.lookingAt() ? entry.group(1) : "";
            Counts increment = new Counts(1, level.equals("WARN") ? 1 : 0, level.equals("ERROR") ? 1 : 0);
            counts.merge(log.service(), increment, Counts::plus);
            batch.add(log);
        }
        return batch;
    }

    /** Returns the totals since this consumer started, sorted by service. */
    Map<String, Counts> counts() {
        return new TreeMap<>(counts);
    }

    /** Returns {@code true} if every record that is in the topic now has been counted. */
    boolean isAtEnd() {
        var ends = consumer.endOffsets(consumer.assignment()).entrySet();
        return !ends.isEmpty() && ends.stream().allMatch(e -> consumer.position(e.getKey()) >= e.getValue());
    }

    @Override
    public void close() {
        consumer.close();
    }
}
