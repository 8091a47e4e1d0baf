import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An idempotent producer and a group consumer that keep running while their brokers are replaced.
 *
 * <p>Usage: SurvivingClients BROKERS TOPIC PARTITIONS METADATA_RECOVERY_STRATEGY. The producer sends five
 * numbers per second until standard input is closed, and then prints "sent COUNT". The other lines are
 * "acked PARTITION OFFSET NUMBER", "consumed PARTITION OFFSET NUMBER" and "failed ERROR".
 */
public final class SurvivingClients {
    private static volatile boolean isEnding;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> System.out.println("failed " + error));
        new Thread(() -> consume(args[0], args[1])).start();
        new Thread(() -> produce(args[0], args[1], Integer.parseInt(args[2]), args[3])).start();
        System.in.readAllBytes();
        isEnding = true;
    }

    private static void produce(String brokers, String topic, int partitions, String recovery) {
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", brokers,
            "delivery.timeout.ms", 1_800_000,
            "max.block.ms", 1_800_000,
            "metadata.recovery.strategy", recovery);
        int count = 0;
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer())) {
            for (; !isEnding; count++) {
                String number = Integer.toString(count);
                producer.send(new ProducerRecord<>(topic, count % partitions, null, number), (sent, error) ->
                    System.out.println(error != null
                        ? "failed " + error
                        : "acked " + sent.partition() + " " + sent.offset() + " " + number));
                Thread.sleep(200);
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
        System.out.println("sent " + count);
    }

    private static void consume(String brokers, String topic) {
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", brokers,
            "group.id", topic,
            "auto.offset.reset", "earliest",
            "auto.commit.interval.ms", 1000);
        StringDeserializer text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(configs, text, text)) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    String position = record.partition() + " " + record.offset();
                    System.out.println("consumed " + position + " " + record.value());
                }
            }
        }
    }
}
