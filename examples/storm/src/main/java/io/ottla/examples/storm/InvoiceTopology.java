package io.ottla.examples.storm;

import java.util.Properties;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.kafka.bolt.KafkaBolt;
import org.apache.storm.kafka.bolt.mapper.FieldNameBasedTupleToKafkaMapper;
import org.apache.storm.kafka.spout.FirstPollOffsetStrategy;
import org.apache.storm.kafka.spout.KafkaSpout;
import org.apache.storm.kafka.spout.KafkaSpoutConfig;
import org.apache.storm.topology.TopologyBuilder;

/**
 * A topology that turns a topic of orders into a topic of invoice lines.
 *
 * <p>The spout commits an offset only after the broker has acknowledged every record derived from it, so a
 * failure causes a replay and never a loss. {@link PricingBolt} makes the replay harmless.
 */
public final class InvoiceTopology {
    /** The interval between offset commits, which bounds the work that is repeated after a crash. */
    private static final long COMMIT_PERIOD_MS = 5_000;

    private InvoiceTopology() {}

    public static void main(String[] args) throws Exception {
        if (args.length != 5) {
            System.err.println(
                    "Usage: InvoiceTopology BOOTSTRAP_SERVER GROUP ORDERS_TOPIC LINES_TOPIC REJECTED_TOPIC");
            System.exit(2);
        }
        String bootstrapServer = args[0];
        String group = args[1];

        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("orders", spout(bootstrapServer, group, args[2]), 2);
        builder.setBolt("pricing", new PricingBolt(), 2).shuffleGrouping("orders");
        builder.setBolt("invoice-lines", sink(bootstrapServer, args[3]))
                .shuffleGrouping("pricing", PricingBolt.LINES);
        builder.setBolt("rejected-orders", sink(bootstrapServer, args[4]))
                .shuffleGrouping("pricing", PricingBolt.REJECTED);

        Config config = new Config();
        // Without a limit, tuples of a backlog time out in Storm's queues and are replayed needlessly.
        config.setMaxSpoutPending(500);
        StormSubmitter.submitTopology(group, config, builder.createTopology());
    }

    private static KafkaSpout<String, String> spout(String bootstrapServer, String group, String topic) {
        return new KafkaSpout<>(KafkaSpoutConfig.builder(bootstrapServer, topic)
                .setProp("group.id", group)
                .setProcessingGuarantee(KafkaSpoutConfig.ProcessingGuarantee.AT_LEAST_ONCE)
                .setFirstPollOffsetStrategy(FirstPollOffsetStrategy.UNCOMMITTED_EARLIEST)
                .setOffsetCommitPeriodMs(COMMIT_PERIOD_MS)
                .build());
    }

    private static KafkaBolt<String, String> sink(String bootstrapServer, String topic) {
        Properties producer = new Properties();
        producer.put("bootstrap.servers", bootstrapServer);
        producer.put("acks", "all");
        producer.put("key.serializer", StringSerializer.class.getName());
        producer.put("value.serializer", StringSerializer.class.getName());
        return new KafkaBolt<String, String>()
                .withProducerProperties(producer)
                .withTopicSelector(topic)
                .withTupleToKafkaMapper(new FieldNameBasedTupleToKafkaMapper<>("key", "value"));
    }
}
