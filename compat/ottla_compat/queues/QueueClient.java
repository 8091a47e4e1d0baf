import static java.nio.charset.StandardCharsets.US_ASCII;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The scenario of `test_queues.py`. Its last steps wait for the end of the input.
 *
 * <p>QueueClient BROKERS NAME RECORDS KEYS COUNTER_END
 */
public final class QueueClient {
  private static final CountDownLatch KILLED = new CountDownLatch(1);
  private static final Set<Integer> ACCEPTED = ConcurrentHashMap.newKeySet();
  private static final StringDeserializer STRINGS = new StringDeserializer();
  private static String brokers;
  private static String name;
  private static int records;
  private static int keys;
  private static int counterEnd;

  public static void main(String[] arguments) {
    brokers = arguments[0];
    name = arguments[1];
    records = Integer.parseInt(arguments[2]);
    keys = Integer.parseInt(arguments[3]);
    counterEnd = Integer.parseInt(arguments[4]);
    List<Callable<List<Integer>>> tasks = List.of(
        QueueClient::produce, QueueClient::receive, QueueClient::work, QueueClient::work,
        () -> increment("ottla-expected-offset"), () -> increment("ottla-key-unchanged-since"),
        () -> {
          System.in.readAllBytes();
          KILLED.countDown();
          return null;
        });
    var results = new ExecutorCompletionService<List<Integer>>(Executors.newCachedThreadPool());
    tasks.forEach(results::submit);
    try {
      List<Integer> counts = null;
      for (int index = 0; index < tasks.size(); index++) {
        List<Integer> result = results.take().get();
        counts = result == null ? counts : result;
      }
      counts.forEach(count -> System.out.println("counter " + count));
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private static Map<String, Object> config(Map<String, Object> own) {
    Map<String, Object> config = new HashMap<>(own);
    config.put("bootstrap.servers", brokers);
    return config;
  }

  private static KafkaProducer<String, String> producer() {
    return new KafkaProducer<>(config(Map.of()), new StringSerializer(), new StringSerializer());
  }

  private static KafkaConsumer<String, String> reader(String topic) {
    var own = Map.<String, Object>of("isolation.level", "read_committed", "auto.offset.reset", "earliest");
    var consumer = new KafkaConsumer<>(config(own), STRINGS, STRINGS);
    consumer.assign(List.of(new TopicPartition(name + "." + topic, 0)));
    return consumer;
  }

  /** Returns `false` if the broker rejects the record because of its header. */
  private static boolean send(
      KafkaProducer<String, String> producer, String topic, String key, int value, String header, Object number)
      throws Exception {
    var record = new ProducerRecord<>(name + "." + topic, key, Integer.toString(value));
    record.headers().add(header, number.toString().getBytes(US_ASCII));
    try {
      producer.send(record).get();
      return true;
    } catch (ExecutionException error) {
      if (error.getCause() instanceof InvalidRecordException invalid && invalid.getMessage().contains(header)) {
        return false;
      }
      throw error;
    }
  }

  private static List<Integer> produce() throws Exception {
    var producer = producer();
    boolean isAccepted = send(producer, "later", null, 0, "ottla-delay-ms", "soon");
    System.out.println("malformed " + (isAccepted ? "NONE" : "INVALID_RECORD"));
    for (int number = 0; number < records; number++) {
      if (number == records - 20) {
        KILLED.await();
      }
      long now = System.currentTimeMillis();
      int delay = number * 37 % 100 * (KILLED.getCount() == 0 ? 20 : 90);
      long expiry = now + (number % 10 == 9 ? -1000 : 3_600_000);
      if (!send(producer, "later", null, number, "ottla-delay-ms", delay)
          || !send(producer, "tasks", Integer.toString(number % keys), number, "ottla-expires-at", expiry)) {
        throw new IllegalStateException("a valid record was rejected");
      }
      System.out.println("sent " + number + " " + (now + delay));
    }
    return null;
  }

  private static List<Integer> receive() {
    var consumer = reader("due");
    int count = 0;
    // It goes on for a moment, in case a record arrives again.
    for (int lastPolls = 0; lastPolls < 10; lastPolls += count >= records ? 1 : 0) {
      for (var record : consumer.poll(Duration.ofMillis(100))) {
        System.out.println("received " + record.value() + " " + System.currentTimeMillis());
        count++;
      }
    }
    return null;
  }

  private static List<Integer> work() {
    var own = Map.<String, Object>of(
        "group.id", name, "share.acknowledgement.mode", "explicit", "max.poll.records", 5);
    try (var consumer = new KafkaShareConsumer<>(config(own), STRINGS, STRINGS)) {
      consumer.subscribe(List.of(name + ".tasks"));
      while (ACCEPTED.size() < records - records / 10) {
        for (var record : consumer.poll(Duration.ofMillis(200))) {
          int number = Integer.parseInt(record.value());
          int count = record.deliveryCount().orElseThrow();
          System.out.println("task " + number + " " + count + " " + System.currentTimeMillis());
          if (number % 20 == 0 && count == 1) {
            consumer.acknowledge(record, AcknowledgeType.RELEASE);
          } else {
            consumer.acknowledge(record, AcknowledgeType.ACCEPT);
            ACCEPTED.add(number);
          }
        }
        consumer.commitSync();
      }
    }
    return null;
  }

  private static List<Integer> increment(String header) throws Exception {
    var producer = producer();
    var consumer = reader("counter");
    List<Integer> counts = new ArrayList<>();
    while (counts.size() < counterEnd) {
      if (counts.size() >= counterEnd - 10) {
        KILLED.await();
      }
      // The topic has only these records, so their number is the position.
      boolean hasWon = send(producer, "counter", "counter", counts.size() + 1, header, counts.size());
      System.out.println((hasWon ? "won " : "lost ") + (counts.size() + 1));
      consumer.poll(Duration.ofMillis(20)).forEach(record -> counts.add(Integer.parseInt(record.value())));
    }
    return counts;
  }
}
