import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * The load `share` of coordinators.go, with Kafka's Java client and its defaults.
 *
 * <p>Arguments: BROKER TOPIC MEMBERS RECORDS SECONDS. Prints one line of JSON.
 */
public final class ShareGroup {
  public static void main(String[] arguments) throws Exception {
    String broker = arguments[0];
    String topic = arguments[1];
    int memberCount = Integer.parseInt(arguments[2]);
    long recordCount = Long.parseLong(arguments[3]);
    double seconds = Double.parseDouble(arguments[4]);

    String group = "bench-" + System.nanoTime();
    readFromEarliest(broker, group);

    BlockingQueue<Integer> counts = new LinkedBlockingQueue<>();
    for (int member = 0; member < memberCount; member++) {
      Thread thread = new Thread(() -> consume(broker, group, topic, counts));
      thread.setDaemon(true);
      thread.start();
    }

    long firstCount = take(counts);
    long started = System.nanoTime();
    long count = 0;
    while (firstCount + count < recordCount && secondsSince(started) < seconds) {
      count += take(counts);
    }
    System.out.println(
        "{\"operations\":" + count + ",\"records_per_s\":" + Math.round(count / secondsSince(started)) + "}");
  }

  private static void readFromEarliest(String broker, String group) throws Exception {
    ConfigResource resource = new ConfigResource(ConfigResource.Type.GROUP, group);
    ConfigEntry entry = new ConfigEntry("share.auto.offset.reset", "earliest");
    try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", broker))) {
      AlterConfigOp set = new AlterConfigOp(entry, AlterConfigOp.OpType.SET);
      admin.incrementalAlterConfigs(Map.of(resource, List.of(set))).all().get();
    }
  }

  private static void consume(String broker, String group, String topic, BlockingQueue<Integer> counts) {
    Map<String, Object> configs = Map.of("bootstrap.servers", broker, "group.id", group);
    try (var consumer = new KafkaShareConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (true) {
        int count = consumer.poll(Duration.ofSeconds(1)).count();
        if (count > 0) {
          counts.add(count);
        }
      }
    }
  }

  private static int take(BlockingQueue<Integer> counts) throws InterruptedException {
    Integer count = counts.poll(2, TimeUnit.MINUTES);
    if (count == null) {
      throw new IllegalStateException("no member has received a record for two minutes");
    }
    return count;
  }

  private static double secondsSince(long started) {
    return (System.nanoTime() - started) / 1e9;
  }
}
