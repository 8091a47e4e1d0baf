package io.ottla.examples.messaging;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A durable subscription: its consumer group receives every message, whatever other groups do. */
record Subscriber(String topic, String group, Consumer<ConsumerRecord<String, String>> listener) {
    /** Passes messages to the listener while `running` returns `true`. */
    void run(String bootstrapServer, BooleanSupplier running) {
        Map<String, Object> config = Map.of(
                ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer,
                ConsumerConfig.GROUP_ID_CONFIG, group,
                ConsumerConfig.GROUP_PROTOCOL_CONFIG, "consumer",
                ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest",
                ConsumerConfig.ALLOW_AUTO_CREATE_TOPICS_CONFIG, false,
                ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG, false);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (running.getAsBoolean()) {
                var messages = consumer.poll(Duration.ofMillis(200));
                if (!messages.isEmpty()) {
                    messages.forEach(listener);
                    // Committing after processing gives at-least-once delivery.
                    consumer.commitSync();
                }
            }
        }
    }
}
