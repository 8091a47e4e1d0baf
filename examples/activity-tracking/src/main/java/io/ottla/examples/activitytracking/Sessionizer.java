package io.ottla.examples.activitytracking;

import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.SessionWindows;

/** The Kafka Streams application that groups each user's clicks into sessions. */
final class Sessionizer {
    /** The longest pause between two clicks of one session. */
    static final Duration GAP = Duration.ofMinutes(30);
    /** Longer than the age of any click that the server accepts, so that none is dropped as late. */
    private static final Duration GRACE = Click.MAX_AGE.plusHours(1);

    /** The summary of a session. Merging is commutative, so the order of arrival does not matter. */
    record Session(long clicks, Step furthest) {
        Session merge(Session other) {
            Step step = furthest.compareTo(other.furthest) >= 0 ? furthest : other.furthest;
            return new Session(clicks + other.clicks, step);
        }
    }

    private Sessionizer() {}

    /** Returns the application, not yet started. */
    static KafkaStreams create(
            String bootstrapServer, String clicksTopic, Serde<Click> clickSerde, String sessionsTopic) {
        String id = "sessionizer-" + clicksTopic;
        var sessionSerde = Json.serde(Session.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(clicksTopic, Consumed.with(Serdes.String(), clickSerde))
                .groupByKey()
                .windowedBy(SessionWindows.ofInactivityGapAndGrace(GAP, GRACE))
                .aggregate(
                        () -> new Session(0, Step.VISIT),
                        (user, click, session) -> session.merge(new Session(1, click.step())),
                        (user, left, right) -> left.merge(right),
                        Materialized.with(Serdes.String(), sessionSerde))
                // A session that grows or merges gets a new key, and its old key gets a tombstone.
                .toStream((key, session) -> key.key() + "/" + key.window().start() + "-" + key.window().end())
                .to(sessionsTopic, Produced.with(Serdes.String(), sessionSerde));

        Properties config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, id);
        config.put(StreamsConfig.STATE_DIR_CONFIG, "state");
        // A crash then neither counts a click twice nor separates a tombstone from its replacement.
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.put(StreamsConfig.producerPrefix(ProducerConfig.TRANSACTION_TIMEOUT_CONFIG), 60_000);
        return new KafkaStreams(builder.build(), config);
    }
}
