package io.ottla.examples.flink;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.ExternalizedCheckpointRetention;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.CheckpointingMode;
import org.apache.flink.formats.json.JsonDeserializationSchema;
import org.apache.flink.formats.json.JsonSerializationSchema;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;

/** A Flink job that applies each payment to its account exactly once, and publishes the new balance. */
public final class BalanceJob {
    /** The input record: a deposit, or a withdrawal if {@code cents} is negative. */
    public record Payment(long id, String account, long cents) {}

    /** The output record: the balance of an account after one payment. */
    public record Balance(long paymentId, String account, long cents) {}

    /** The sink commits with each checkpoint, so this is also the latency for read_committed consumers. */
    private static final Duration CHECKPOINT_INTERVAL = Duration.ofSeconds(5);

    /**
     * Must exceed a checkpoint plus the longest outage: if the broker aborts a transaction that belongs to a
     * completed checkpoint, its records are lost. The sink's default of one hour is rejected, because the
     * broker's {@code transaction.max.timeout.ms} defaults to 15 minutes.
     */
    private static final Duration TRANSACTION_TIMEOUT = Duration.ofMinutes(15);

    private BalanceJob() {}

    public static void main(String[] args) throws Exception {
        if (args.length != 3) {
            System.err.println("Usage: BalanceJob HOST:PORT PAYMENTS_TOPIC BALANCES_TOPIC");
            System.exit(2);
        }
        run(StreamExecutionEnvironment.getExecutionEnvironment(), args[0], args[1], args[2]);
    }

    /** Runs the job until it fails or is canceled. */
    static void run(StreamExecutionEnvironment env, String bootstrapServer, String input, String output)
            throws Exception {
        env.enableCheckpointing(CHECKPOINT_INTERVAL.toMillis(), CheckpointingMode.EXACTLY_ONCE);
        env.getCheckpointConfig().setMinPauseBetweenCheckpoints(CHECKPOINT_INTERVAL.toMillis() / 2);
        env.getCheckpointConfig()
                .setExternalizedCheckpointRetention(ExternalizedCheckpointRetention.RETAIN_ON_CANCELLATION);

        KafkaSource<Payment> source = KafkaSource.<Payment>builder()
                .setBootstrapServers(bootstrapServer)
                .setTopics(input)
                // The group's offsets only serve to monitor the lag: a restore uses those in the checkpoint.
                .setGroupId(output + "-job")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setProperty(ConsumerConfig.ISOLATION_LEVEL_CONFIG, "read_committed")
                .setValueOnlyDeserializer(new JsonDeserializationSchema<>(Payment.class))
                .build();

        KafkaSink<Balance> sink = KafkaSink.<Balance>builder()
                .setBootstrapServers(bootstrapServer)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                // Unique to the job and stable across restarts, so that a restore finds open transactions.
                .setTransactionalIdPrefix(output + "-job")
                .setProperty(ProducerConfig.TRANSACTION_TIMEOUT_CONFIG,
                        Long.toString(TRANSACTION_TIMEOUT.toMillis()))
                .setRecordSerializer(KafkaRecordSerializationSchema.<Balance>builder()
                        .setTopic(output)
                        .setKeySerializationSchema((Balance balance) -> balance.account().getBytes(UTF_8))
                        .setValueSerializationSchema(new JsonSerializationSchema<Balance>())
                        .build())
                .build();

        // The uids match each operator to its state in a checkpoint, even after the job has changed.
        env.fromSource(source, WatermarkStrategy.noWatermarks(), "payments").uid("payments")
                .keyBy(Payment::account)
                .map(new ApplyPayment()).uid("apply-payment")
                .sinkTo(sink).uid("balances");
        env.execute("balances");
    }

    /** The running balance of each account, kept in Flink's checkpointed state. */
    private static final class ApplyPayment extends RichMapFunction<Payment, Balance> {
        private static final long serialVersionUID = 1;

        private transient ValueState<Long> balance;

        @Override
        public void open(OpenContext context) {
            balance = getRuntimeContext().getState(new ValueStateDescriptor<>("balance", Long.class));
        }

        @Override
        public Balance map(Payment payment) throws Exception {
            Long previous = balance.value();
            long cents = (previous == null ? 0 : previous) + payment.cents();
            balance.update(cents);
            return new Balance(payment.id(), payment.account(), cents);
        }
    }
}
