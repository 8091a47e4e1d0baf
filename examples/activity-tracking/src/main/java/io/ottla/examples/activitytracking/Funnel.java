package io.ottla.examples.activitytracking;

import io.ottla.examples.activitytracking.Sessionizer.Session;
import java.time.Duration;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The live funnel: a view of the sessions topic. One thread polls it, and any thread may read it. */
final class Funnel implements AutoCloseable {
    /** The number of clicks, and for each step the number of sessions that got at least that far. */
    record Totals(long clicks, Map<Step, Long> reached) {}

    private final Consumer<String, Session> consumer;
    private final Map<String, Session> sessions = new HashMap<>();
    private final Map<Step, Long> reached = new EnumMap<>(Step.class);
    private long clicks;

    Funnel(String bootstrapServer, String sessionsTopic) {
        // Each instance builds the whole view in memory, so it has its own group and commits no offsets.
        Map<String, Object> config = Map.of(
                ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer,
                ConsumerConfig.GROUP_ID_CONFIG, "funnel-" + UUID.randomUUID(),
                ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG, false,
                ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest",
                ConsumerConfig.ISOLATION_LEVEL_CONFIG, "read_committed");
        var values = Json.serde(Session.class).deserializer();
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), values);
        consumer.subscribe(List.of(sessionsTopic));
        EnumSet.allOf(Step.class).forEach(step -> reached.put(step, 0L));
    }

    /** Applies the next batch of updates, if one arrives within {@code timeout}. */
    void poll(Duration timeout) {
        var records = consumer.poll(timeout);
        synchronized (this) {
            for (var record : records) {
                count(sessions.remove(record.key()), -1);
                if (record.value() != null) {
                    sessions.put(record.key(), record.value());
                    count(record.value(), 1);
                }
            }
        }
    }

    private void count(Session session, long sign) {
        if (session != null) {
            clicks += sign * session.clicks();
            EnumSet.range(Step.VISIT, session.furthest()).forEach(s -> reached.merge(s, sign, Long::sum));
        }
    }

    synchronized Totals totals() {
        return new Totals(clicks, new EnumMap<>(reached));
    }

    /** Returns the current sessions by their key, {@code USER/START-END}. */
    synchronized Map<String, Session> sessions() {
        return Map.copyOf(sessions);
    }

    @Override
    public void close() {
        consumer.close();
    }
}
