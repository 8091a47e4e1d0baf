import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.HashSet;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * The rounds of the suite `queues`, for any broker. Each line of the standard input is `delays RATE SECONDS`,
 * `ordered SECONDS`, `unordered SECONDS` or `pending COUNT`, and prints a line of JSON.
 */
abstract class Queues {
  private static final int SIZE = 100;
  private static final int KEYS = 1000;
  private static final int WORKERS = 32;
  private static final int WORK_MS = 10;
  private static final long DAY_MS = 86_400_000;

  /** One number for each message that was received: its lateness in milliseconds. */
  private final BlockingQueue<Long> received = new LinkedBlockingQueue<>();
  private final Set<String> consumed = new HashSet<>();

  /** Sends a message to the queue `due`, where it appears at `dueMs`. */
  abstract void sendDelayed(byte[] message, long dueMs) throws Exception;

  abstract void send(String queue, String key, byte[] message) throws Exception;

  /** Ends a group of sends. It may wait for their acknowledgment. */
  abstract void flush() throws Exception;

  /** Starts a consumer of `queue`, which acknowledges each message after `handler` has returned. */
  abstract void consume(String queue, Consumer<byte[]> handler) throws Exception;

  final void run() {
    System.out.println("ready");
    try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        String[] words = line.split(" ");
        switch (words[0]) {
          case "delays" -> delays(Integer.parseInt(words[1]), Double.parseDouble(words[2]));
          case "pending" -> pending(Long.parseLong(words[1]));
          default -> work(words[0], Double.parseDouble(words[1]));
        }
      }
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private void delays(int rate, double seconds) throws Exception {
    if (consumed.add("due")) {
      consume("due", message -> received.add(System.currentTimeMillis() - ByteBuffer.wrap(message).getLong()));
    }
    int count = (int) (rate * seconds);
    long began = System.currentTimeMillis();
    for (int index = 0; index < count; index++) {
      // The due times follow the schedule, so that a broker that slows the sender down is late.
      long at = began + index * 1000L / rate;
      if (index % (rate / 100) == 0) {
        flush();
        Thread.sleep(Math.max(0, at - System.currentTimeMillis()));
      }
      long due = at + 1000 + ThreadLocalRandom.current().nextInt(1000);
      sendDelayed(ByteBuffer.allocate(SIZE).putLong(due).array(), due);
    }
    flush();
    long[] late = await(count);
    java.util.Arrays.sort(late);
    if (late[0] < 0) {
      throw new IllegalStateException("a message was " + -late[0] + " ms early");
    }
    System.out.printf("{\"p50_ms\": %d, \"p99_ms\": %d}%n", late[count / 2], late[count * 99 / 100]);
  }

  private void pending(long count) throws Exception {
    long now = System.currentTimeMillis();
    for (long index = 0; index < count; index++) {
      sendDelayed(new byte[SIZE], now + ThreadLocalRandom.current().nextLong(DAY_MS, 7 * DAY_MS));
    }
    flush();
    System.out.println("{}");
  }

  private void work(String queue, double seconds) throws Exception {
    boolean isNew = consumed.add(queue);
    for (int index = 0; isNew && index < WORKERS; index++) {
      consume(queue, message -> {
        java.util.concurrent.locks.LockSupport.parkNanos(WORK_MS * 1_000_000L);
        received.add(0L);
      });
    }
    int count = (int) (seconds * WORKERS * 1000 / WORK_MS);
    long began = System.nanoTime();
    for (int index = 0; index < count; index++) {
      send(queue, "key-" + index % KEYS, new byte[SIZE]);
      if (index % 100 == 99) {
        flush();
      }
    }
    flush();
    await(count);
    System.out.printf(Locale.ROOT, "{\"messages_per_s\": %.1f}%n", count / ((System.nanoTime() - began) / 1e9));
  }

  private long[] await(int count) throws InterruptedException {
    long[] numbers = new long[count];
    for (int index = 0; index < count; index++) {
      Long number = received.poll(60, TimeUnit.SECONDS);
      if (number == null) {
        throw new IllegalStateException("only " + index + " of " + count + " messages have arrived");
      }
      numbers[index] = number;
    }
    return numbers;
  }
}
