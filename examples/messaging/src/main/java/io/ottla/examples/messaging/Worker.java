package io.ottla.examples.messaging;

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** A member of the share group that posts each of its messages to a webhook. */
final class Worker {
    private static final Logger LOG = LoggerFactory.getLogger(Worker.class);

    /** Messages per poll. All their requests must end within the acquisition lock, 30 s by default. */
    private static final int BATCH_SIZE = 5;

    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(5);

    private final String name;
    private final URI webhook;
    private final HttpClient http;

    Worker(String name, URI webhook, HttpClient http) {
        this.name = name;
        this.webhook = webhook;
        this.http = http;
    }

    /** Processes messages while `running` returns `true`. */
    void run(String bootstrapServer, WorkQueue queue, BooleanSupplier running) throws InterruptedException {
        Map<String, Object> config = Map.of(
                ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer,
                ConsumerConfig.GROUP_ID_CONFIG, queue.group(),
                ConsumerConfig.CLIENT_ID_CONFIG, name,
                ConsumerConfig.SHARE_ACKNOWLEDGEMENT_MODE_CONFIG, "explicit",
                // The default mode acquires whole producer batches, which could leave other workers idle.
                ConsumerConfig.SHARE_ACQUIRE_MODE_CONFIG, "record_limit",
                ConsumerConfig.MAX_POLL_RECORDS_CONFIG, BATCH_SIZE);
        var strings = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(config, strings, strings)) {
            consumer.subscribe(List.of(queue.topic()));
            while (running.getAsBoolean()) {
                for (ConsumerRecord<String, String> message : consumer.poll(Duration.ofMillis(200))) {
                    consumer.acknowledge(message, post(message));
                }
                // The broker redelivers a message whose acknowledgement failed, so a warning is enough.
                consumer.commitSync().forEach((partition, error) ->
                        error.ifPresent(e -> LOG.warn("Acknowledgement failed for {}", partition, e)));
            }
        }
    }

    /** Returns ACCEPT on success, RELEASE if a retry can succeed, and REJECT if it cannot. */
    private AcknowledgeType post(ConsumerRecord<String, String> message) throws InterruptedException {
        if (message.value() == null) {
            return AcknowledgeType.REJECT;
        }
        HttpRequest request = HttpRequest.newBuilder(webhook)
                .timeout(REQUEST_TIMEOUT)
                .header("Content-Type", "application/json")
                .header("User-Agent", name)
                .POST(HttpRequest.BodyPublishers.ofString(message.value()))
                .build();
        try {
            int status = http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
            if (status / 100 == 2) {
                return AcknowledgeType.ACCEPT;
            }
            boolean retriable = status >= 500 || status == 408 || status == 429;
            return retriable ? AcknowledgeType.RELEASE : AcknowledgeType.REJECT;
        } catch (IOException e) {
            LOG.warn("Webhook request failed for {}", message.key(), e);
            return AcknowledgeType.RELEASE;
        }
    }
}
