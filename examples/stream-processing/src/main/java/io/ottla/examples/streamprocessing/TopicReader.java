package io.ottla.examples.streamprocessing;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A consumer that collects all records of some partitions. */
final class TopicReader<V> implements AutoCloseable {
    private final KafkaConsumer<String, V> consumer;
    private final List<ConsumerRecord<String, V>> records = new ArrayList<>();

    TopicReader(String servers, List<TopicPartition> partitions, Class<V> type, IsolationLevel level) {
        Map<String, Object> config = Map.of(
                ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG, servers,
                ConsumerConfig.AUTO_OFFSET_RESET_CONFIG, "earliest",
                ConsumerConfig.ALLOW_AUTO_CREATE_TOPICS_CONFIG, false,
                ConsumerConfig.ISOLATION_LEVEL_CONFIG, level.toString());
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), Json.serde(type).deserializer());
        consumer.assign(partitions);
    }

    TopicReader<V> poll() {
        consumer.poll(Duration.ofMillis(100)).forEach(records::add);
        return this;
    }

    boolean reached(Map<TopicPartition, Long> offsets) {
        return offsets.entrySet().stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue());
    }

    int count() {
        return records.size();
    }

    /** Returns the last value of each key. */
    Map<String, V> latest() {
        Map<String, V> latest = new TreeMap<>();
        records.forEach(record -> latest.put(record.key(), record.value()));
        return latest;
    }

    @Override
    public void close() {
        consumer.close();
    }
}
