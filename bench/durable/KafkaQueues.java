import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The suite `queues` on Ottla, with Kafka's Java client: a delay topic, and share groups. */
public final class KafkaQueues extends Queues {
  private static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();

  private final String address;
  private final KafkaProducer<String, byte[]> producer;

  private KafkaQueues(String address) throws Exception {
    this.address = address;
    Map<String, Object> config = Map.of("bootstrap.servers", address);
    try (Admin admin = Admin.create(config)) {
      var earliest = set("share.auto.offset.reset", "earliest");
      admin.incrementalAlterConfigs(Map.of(
          new ConfigResource(ConfigResource.Type.GROUP, "unordered"), List.of(earliest),
          new ConfigResource(ConfigResource.Type.GROUP, "ordered"),
          List.of(earliest, set("ottla.share.ordering", "key")))).all().get();
      admin.createTopics(List.of(
          topic("later", Map.of("ottla.delay.target", "due")), topic("due", Map.of("ottla.delay.source", "later")),
          topic("ordered", Map.of()), topic("unordered", Map.of()))).all().get();
    }
    producer = new KafkaProducer<>(config, new StringSerializer(), new ByteArraySerializer());
  }

  public static void main(String[] arguments) throws Exception {
    new KafkaQueues(arguments[0]).run();
  }

  private static AlterConfigOp set(String name, String value) {
    return new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
  }

  private static NewTopic topic(String name, Map<String, String> configs) {
    return new NewTopic(name, Optional.of(1), Optional.empty()).configs(configs);
  }

  @Override
  void sendDelayed(byte[] message, long dueMs) {
    var record = new ProducerRecord<String, byte[]>("later", message);
    record.headers().add("ottla-deliver-at", Long.toString(dueMs).getBytes());
    producer.send(record);
  }

  @Override
  void send(String queue, String key, byte[] message) {
    producer.send(new ProducerRecord<>(queue, key, message));
  }

  @Override
  void flush() {
    producer.flush();
  }

  @Override
  void consume(String queue, Consumer<byte[]> handler) {
    new Thread(() -> {
      if (queue.equals("due")) {
        var consumer = new KafkaConsumer<>(
            Map.of("bootstrap.servers", address, "isolation.level", "read_committed", "auto.offset.reset", "earliest"),
            BYTES, BYTES);
        consumer.assign(List.of(new TopicPartition(queue, 0)));
        while (true) {
          consumer.poll(Duration.ofSeconds(1)).forEach(record -> handler.accept(record.value()));
        }
      }
      // With the default of 500 records per poll, four workers would hold the whole window.
      var consumer = new KafkaShareConsumer<>(
          Map.of("bootstrap.servers", address, "group.id", queue, "max.poll.records", 10,
              "share.acquire.mode", "record_limit"),
          BYTES, BYTES);
      consumer.subscribe(List.of(queue));
      while (true) {
        consumer.poll(Duration.ofSeconds(1)).forEach(record -> handler.accept(record.value()));
      }
    }).start();
  }
}
