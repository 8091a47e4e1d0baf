package io.ottla.examples.messaging;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.FinalizedVersionRange;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.config.ConfigResource;

/** A work queue: a topic, its delay topic, the share group that consumes it, and its dead-letter topic. */
record WorkQueue(String topic, String group, String deadLetterTopic) {
    static final int PARTITIONS = 2;

    /** Maximum number of deliveries of a message. If the last one fails, it becomes a dead letter. */
    static final int DELIVERY_COUNT_LIMIT = 4;

    /** The wait before the first retry. It doubles with each further one, and varies by 20 %. */
    static final int BACKOFF_MS = 200;

    static WorkQueue withSuffix(String suffix) {
        // By default, the broker accepts only dead-letter topics whose names start with `dlq.`.
        return new WorkQueue("orders-" + suffix, "webhooks-" + suffix, "dlq.webhooks-" + suffix);
    }

    /** Returns the topic whose messages appear in `topic` when they are due. */
    String delayTopic() {
        return topic + ".later";
    }

    /** Creates the topics and configures the group. Fails if the cluster has no dead-letter queues. */
    void create(Admin admin) throws ExecutionException, InterruptedException {
        FinalizedVersionRange version =
                admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("share.version");
        if (version == null || version.maxVersionLevel() < 2) {
            throw new IllegalStateException("dead-letter queues need share.version 2: start the broker with "
                    + "`ottla serve --release-version 4.4`, or upgrade with "
                    + "`ottla cluster upgrade --release-version 4.4`");
        }

        NewTopic deadLetters = new NewTopic(deadLetterTopic, Optional.of(1), Optional.empty())
                .configs(Map.of("errors.deadletterqueue.group.enable", "true"));
        admin.createTopics(List.of(deadLetters)).all().get();

        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(
                // The default, `latest`, would skip messages sent before the first worker starts.
                set("share.auto.offset.reset", "earliest"),
                set("share.delivery.count.limit", Integer.toString(DELIVERY_COUNT_LIMIT)),
                set("share.release.backoff.mode", "exponential"),
                set("share.release.backoff.ms", Integer.toString(BACKOFF_MS)),
                // A customer's next order waits until the previous one is accepted or dead.
                set("ottla.share.ordering", "key"),
                // Otherwise a delayed message could arrive twice if its broker fails.
                set("share.isolation.level", "read_committed"),
                set("errors.deadletterqueue.topic.name", deadLetterTopic),
                // Without this, a dead letter has only the headers that locate the original message.
                set("errors.deadletterqueue.copy.record.enable", "true")))).all().get();

        // Brokers apply metadata in order, so every broker that has this topic also has the group's configs.
        NewTopic messages = new NewTopic(topic, Optional.of(PARTITIONS), Optional.empty())
                .configs(Map.of("ottla.delay.source", delayTopic()));
        NewTopic delayed = new NewTopic(delayTopic(), Optional.of(PARTITIONS), Optional.empty())
                .configs(Map.of("ottla.delay.target", topic));
        admin.createTopics(List.of(messages, delayed)).all().get();
    }

    private static AlterConfigOp set(String name, String value) {
        return new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
    }
}
