import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The clients of `test_sources.py`. Each line of the input is `COMMAND PROPERTIES_FILE TOPIC ARGUMENT...`, and is
 * answered with one line. The values of the records are the numbers from FROM to below TO.
 *
 * <pre>
 * produce FROM TO KEYS   with a new idempotent producer; the key is the number modulo KEYS
 * commit FROM TO         in one transaction; also `abort`, and `open`, which leaves it open
 * consume GROUP COUNT    prints PARTITION:OFFSET:VALUE of that many committed records, or of all, and commits
 * </pre>
 */
public final class MirrorClient {
  private static int transactionCount;

  public static void main(String[] arguments) throws Exception {
    var input = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = input.readLine()) != null; ) {
      String[] words = line.split(" ");
      var config = new Properties();
      config.load(new FileReader(words[1]));
      System.out.println(
          words[0].equals("consume")
              ? consume(config, words[2], words[3], Integer.parseInt(words[4]))
              : produce(config, words));
    }
    System.exit(0);
  }

  private static String produce(Properties config, String[] words) throws Exception {
    boolean isTransactional = !words[0].equals("produce");
    config.put("compression.type", List.of("none", "lz4", "zstd").get(transactionCount % 3));
    config.put("batch.size", "1000");
    if (isTransactional) {
      config.put("transactional.id", "transaction-" + transactionCount++);
      config.put("transaction.timeout.ms", "600000");
    }
    var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    if (isTransactional) {
      producer.initTransactions();
      producer.beginTransaction();
    }
    int keys = isTransactional ? Integer.MAX_VALUE : Integer.parseInt(words[5]);
    List<Future<?>> sent = new ArrayList<>();
    for (int number = Integer.parseInt(words[3]); number < Integer.parseInt(words[4]); number++) {
      sent.add(producer.send(new ProducerRecord<>(words[2], "" + number % keys, "" + number)));
    }
    for (Future<?> acknowledgement : sent) {
      acknowledgement.get();
    }
    switch (words[0]) {
      case "commit" -> producer.commitTransaction();
      case "abort" -> producer.abortTransaction();
      case "open" -> {
        return "";
      }
      default -> {}
    }
    producer.close();
    return "";
  }

  private static String consume(Properties config, String topic, String group, int count) {
    config.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
    config.putAll(Map.of("isolation.level", "read_committed", "fetch.max.wait.ms", "50", "max.poll.records", "1"));
    List<String> records = new ArrayList<>();
    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (records.size() != count) {
        var polled = consumer.poll(Duration.ofMillis(50));
        polled.forEach(it -> records.add(it.partition() + ":" + it.offset() + ":" + it.value()));
        if (polled.isEmpty() && !consumer.assignment().isEmpty()) {
          var ends = consumer.endOffsets(consumer.assignment()).entrySet();
          if (ends.stream().allMatch(end -> consumer.position(end.getKey()) >= end.getValue())) {
            break;
          }
        }
      }
      consumer.commitSync();
    }
    return String.join(" ", records);
  }
}
