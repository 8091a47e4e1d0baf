package io.ottla.examples.messaging;

import java.nio.charset.StandardCharsets;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;

/** A record of the dead-letter topic: a copy of the message, and the headers that the broker adds. */
record DeadLetter(
        String key, String value, String topic, int partition, long offset, String group, String reason) {
    static final String REJECTED = "Offset rejected by client.";
    static final String EXHAUSTED = "Offset delivery count exceeded the threshold.";

    static DeadLetter of(ConsumerRecord<String, String> record) {
        return new DeadLetter(
                record.key(),
                record.value(),
                header(record, "topic"),
                Integer.parseInt(header(record, "partition")),
                Long.parseLong(header(record, "offset")),
                header(record, "group"),
                header(record, "message"));
    }

    /** Returns the number of times that the original message was delivered. */
    static int deliveryCount(ConsumerRecord<String, String> record) {
        return Integer.parseInt(header(record, "delivery.count"));
    }

    private static String header(ConsumerRecord<String, String> record, String field) {
        String name = "__dlq.errors." + field;
        Header header = record.headers().lastHeader(name);
        if (header == null) {
            throw new IllegalStateException("dead letter " + record.offset() + " has no header " + name);
        }
        return new String(header.value(), StandardCharsets.UTF_8);
    }
}
