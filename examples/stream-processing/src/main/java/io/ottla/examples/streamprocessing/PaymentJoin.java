package io.ottla.examples.streamprocessing;

import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.state.KeyValueStore;

/** The Kafka Streams application: it joins orders with their payments, and sums the revenue per product. */
public final class PaymentJoin {
    /** Maximum event time between an order and its payment, inclusive. */
    static final Duration PAYMENT_WINDOW = Duration.ofMinutes(15);

    /** Time for which a window stays open after its end, so that one input can lag behind the other. */
    static final Duration GRACE_PERIOD = Duration.ofHours(6);

    record Order(String product, long cents) {}

    record Payment(String method) {}

    record PaidOrder(String product, long cents, String method) {}

    record Revenue(long orders, long cents) {
        Revenue plus(PaidOrder order) {
            return new Revenue(orders + 1, cents + order.cents());
        }
    }

    /** Names of the input and output topics. `revenue` is keyed by product, the others by order id. */
    record Topics(String orders, String payments, String paidOrders, String revenue) {
        static Topics withSuffix(String suffix) {
            return new Topics(
                    "orders-" + suffix, "payments-" + suffix, "paid-orders-" + suffix, "revenue-" + suffix);
        }
    }

    private PaymentJoin() {}

    static Topology topology(Topics topics) {
        Serde<String> key = Serdes.String();
        Serde<Order> orderSerde = Json.serde(Order.class);
        Serde<Payment> paymentSerde = Json.serde(Payment.class);
        Serde<PaidOrder> paidOrderSerde = Json.serde(PaidOrder.class);
        Serde<Revenue> revenueSerde = Json.serde(Revenue.class);

        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, Order> orders = builder.stream(topics.orders(), Consumed.with(key, orderSerde));
        KStream<String, Payment> payments =
                builder.stream(topics.payments(), Consumed.with(key, paymentSerde));

        KStream<String, PaidOrder> paidOrders = orders.join(
                payments,
                (order, payment) -> new PaidOrder(order.product(), order.cents(), payment.method()),
                JoinWindows.ofTimeDifferenceAndGrace(PAYMENT_WINDOW, GRACE_PERIOD).before(Duration.ZERO),
                StreamJoined.with(key, orderSerde, paymentSerde).withStoreName("payment-window"));
        paidOrders.to(topics.paidOrders(), Produced.with(key, paidOrderSerde));

        paidOrders
                .groupBy((orderId, order) -> order.product(), Grouped.with("by-product", key, paidOrderSerde))
                .aggregate(
                        () -> new Revenue(0, 0),
                        (product, order, revenue) -> revenue.plus(order),
                        Materialized.<String, Revenue, KeyValueStore<Bytes, byte[]>>as("revenue")
                                .withKeySerde(key)
                                .withValueSerde(revenueSerde))
                .toStream()
                .to(topics.revenue(), Produced.with(key, revenueSerde));
        return builder.build();
    }

    static String applicationId(String suffix) {
        return "payment-join-" + suffix;
    }

    static Properties config(String bootstrapServer, String suffix, String instance) {
        Properties config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrapServer);
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, applicationId(suffix));
        config.put(StreamsConfig.STATE_DIR_CONFIG, "state-" + instance);
        // Output records, state changes and input offsets are committed in one transaction.
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        // Longer than the default of 100 ms, so that a kill lands in an open transaction. Output becomes
        // visible only when it is committed, so a shorter interval lowers the latency.
        config.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 3_000);
        config.put(StreamsConfig.producerPrefix(ProducerConfig.TRANSACTION_TIMEOUT_CONFIG), 60_000);
        // A restarted static member gets its partitions back without waiting for the session timeout.
        config.put(StreamsConfig.mainConsumerPrefix(ConsumerConfig.GROUP_INSTANCE_ID_CONFIG), instance);
        return config;
    }

    /** Runs one instance until the JVM is stopped. Exits with 1 if processing fails. */
    public static void main(String[] args) {
        if (args.length != 3) {
            System.err.println("Usage: PaymentJoin HOST:PORT TOPIC_SUFFIX INSTANCE_NAME");
            System.exit(2);
        }
        Topology topology = topology(Topics.withSuffix(args[1]));
        KafkaStreams streams = new KafkaStreams(topology, config(args[0], args[1], args[2]));
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                // The client is already closed, and the shutdown hook would wait for this thread.
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
