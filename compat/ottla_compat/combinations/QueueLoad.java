import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The producer and the worker of `test_round_trip.py`, which describes the jobs and the output.
 *
 * <p>Each line of the input stops the running clients. `load BROKERS` then starts all, `drain BROKERS` only the
 * worker, and `stop` none.
 */
public final class QueueLoad {
  private static final int KEYS = 23;
  private static volatile boolean isRunning;
  private static int nextNumber;

  public static void main(String[] arguments) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    });

    var input = new BufferedReader(new InputStreamReader(System.in));
    List<Thread> clients = List.of();
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      isRunning = false;
      for (Thread client : clients) {
        client.join();
      }
      System.out.println("stopped 0");

      String[] words = line.split(" ");
      // With a second worker, the client would fail the acknowledgements of a partition that is reassigned.
      Runnable worker = () -> work(words[1]);
      List<Runnable> tasks = switch (words[0]) {
        case "load" -> List.of(worker, () -> produce(words[1]));
        case "drain" -> List.of(worker);
        default -> List.of();
      };
      isRunning = true;
      clients = tasks.stream().map(Thread::new).toList();
      clients.forEach(Thread::start);
    }
  }

  private static void produce(String brokers) {
    var config = Map.<String, Object>of("bootstrap.servers", brokers);
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      while (isRunning) {
        int number = nextNumber++;
        boolean isDelayed = number % 3 == 0;
        var record = new ProducerRecord<>(isDelayed ? "jobs.later" : "jobs", "" + number % KEYS, "" + number);
        long due = isDelayed ? System.currentTimeMillis() + number * 37 % 100 * 80 : 0;
        if (isDelayed) {
          record.headers().add("ottla-deliver-at", Long.toString(due).getBytes(US_ASCII));
        }

        producer.send(record).get();
        System.out.println("sent " + number + " " + due);
      }
    } catch (Exception error) {
      throw new IllegalStateException(error);
    }
  }

  private static void work(String brokers) {
    var config = Map.<String, Object>of(
        "bootstrap.servers", brokers, "group.id", "jobs", "share.acknowledgement.mode", "explicit");
    try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of("jobs"));
      while (isRunning) {
        for (var record : consumer.poll(Duration.ofMillis(100))) {
          int number = Integer.parseInt(record.value());
          if (number % 20 == 7 && record.deliveryCount().orElseThrow() == 1) {
            consumer.acknowledge(record, AcknowledgeType.RELEASE);
            continue;
          }

          consumer.acknowledge(record, number % 25 == 0 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
          System.out.println("done " + number + " " + System.currentTimeMillis());
        }

        consumer.commitSync().values().forEach(result -> result.ifPresent(error -> {
          throw error;
        }));
      }
    }
  }
}
