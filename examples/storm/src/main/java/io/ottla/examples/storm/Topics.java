package io.ottla.examples.storm;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The demo's own access to the cluster: it creates topics, writes the input and reads the output. */
final class Topics implements AutoCloseable {
    private static final int CONNECT_TIMEOUT_MS = 10_000;
    private static final Duration READ_TIMEOUT = Duration.ofMinutes(2);

    private final Admin admin;
    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, String> consumer;

    Topics(String bootstrapServer) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrapServer);
        try {
            admin = Admin.create(config);
            admin.describeCluster(new DescribeClusterOptions().timeoutMs(CONNECT_TIMEOUT_MS)).nodes().get();
        } catch (KafkaException | ExecutionException e) {
            throw new DemoException(
                    "cannot reach a broker at %s; start one, or pass --bootstrap-server HOST:PORT",
                    bootstrapServer);
        }
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    /** Creates a topic with the broker's default replication factor. */
    void create(String topic, int partitions, String cleanupPolicy) throws Exception {
        var newTopic = new NewTopic(topic, Optional.of(partitions), Optional.empty());
        admin.createTopics(List.of(newTopic.configs(Map.of("cleanup.policy", cleanupPolicy)))).all().get();
    }

    /** Writes the records, and returns the partition and offset of each, in the same order. */
    List<RecordMetadata> write(List<ProducerRecord<String, String>> records) throws Exception {
        List<Future<RecordMetadata>> pending = records.stream().map(producer::send).toList();
        List<RecordMetadata> written = new ArrayList<>();
        for (Future<RecordMetadata> future : pending) {
            written.add(future.get());
        }
        return written;
    }

    /** Returns the end offset of each partition of a topic. */
    Map<TopicPartition, Long> endOffsets(String topic) {
        return consumer.endOffsets(consumer.partitionsFor(topic).stream()
                .map(info -> new TopicPartition(topic, info.partition()))
                .toList());
    }

    /** Returns the committed offsets of a consumer group. */
    Map<TopicPartition, Long> committedOffsets(String group) throws Exception {
        Map<TopicPartition, Long> offsets = new HashMap<>();
        admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get()
                .forEach((partition, committed) -> offsets.put(partition, committed.offset()));
        return offsets;
    }

    /** Reads a topic from its beginning to its current end. */
    List<ConsumerRecord<String, String>> read(String topic) {
        Map<TopicPartition, Long> ends = endOffsets(topic);
        consumer.assign(ends.keySet());
        consumer.seekToBeginning(ends.keySet());
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        Instant deadline = Instant.now().plus(READ_TIMEOUT);
        while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
            if (Instant.now().isAfter(deadline)) {
                throw new DemoException("timeout after reading %d records of %s", records.size(), topic);
            }
            consumer.poll(Duration.ofMillis(200)).forEach(records::add);
        }
        return records;
    }

    @Override
    public void close() {
        consumer.close();
        producer.close();
        admin.close();
    }
}
