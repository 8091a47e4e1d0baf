package io.ottla.examples.flink;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer that collects all records of a topic from its beginning. */
final class TopicReader implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final KafkaConsumer<String, String> consumer;
    private final List<ConsumerRecord<String, String>> records = new ArrayList<>();

    TopicReader(String bootstrapServer, String topic, int partitions, String isolationLevel) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrapServer,
                "auto.offset.reset", "earliest", "isolation.level", isolationLevel);
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.assign(IntStream.range(0, partitions).mapToObj(i -> new TopicPartition(topic, i)).toList());
    }

    /** Returns the records received so far, in order within each partition. */
    List<ConsumerRecord<String, String>> records() {
        return records;
    }

    int count() {
        return records.size();
    }

    /** Waits briefly for more records, and returns them. */
    Iterable<ConsumerRecord<String, String>> poll() {
        Iterable<ConsumerRecord<String, String>> received = consumer.poll(Duration.ofMillis(50));
        received.forEach(records::add);
        return received;
    }

    /** Reads up to the current end offset of every partition. */
    void readToEnd() {
        long startNanos = System.nanoTime();
        consumer.endOffsets(consumer.assignment()).forEach((partition, end) -> {
            while (consumer.position(partition) < end) {
                if (System.nanoTime() - startNanos > TIMEOUT.toNanos()) {
                    throw new DemoException("timeout while reading %s up to offset %d", partition, end);
                }
                poll();
            }
        });
    }

    @Override
    public void close() {
        consumer.close();
    }
}
