import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.LongStream;

/** Threads that each send one message, wait until it is acknowledged, and send the next. */
final class Senders {
  interface Sender {
    void send(byte[] message) throws Exception;
  }

  /**
   * Runs one round for each line `PRODUCERS SECONDS SIZE` of the standard input, and prints a JSON line with
   * messages per second and latency percentiles. The JVM and its connections stay warm between the rounds.
   */
  static void run(Callable<Sender> factory) {
    List<Sender> senders = new ArrayList<>();
    ExecutorService threads = Executors.newCachedThreadPool();
    System.out.println("ready");
    try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        String[] words = line.split(" ");
        int count = Integer.parseInt(words[0]);
        while (senders.size() < count) {
          senders.add(factory.call());
        }
        byte[] message = new byte[Integer.parseInt(words[2])];
        Arrays.fill(message, (byte) 'a');
        round(threads, senders.subList(0, count), message, Double.parseDouble(words[1]));
      }
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private static void round(ExecutorService threads, List<Sender> senders, byte[] message, double seconds)
      throws Exception {
    long began = System.nanoTime();
    List<Future<long[]>> running = new ArrayList<>();
    for (Sender sender : senders) {
      running.add(threads.submit(() -> timesOf(sender, message, seconds)));
    }
    List<long[]> took = new ArrayList<>();
    for (Future<long[]> times : running) {
      took.add(times.get());
    }
    double elapsed = (System.nanoTime() - began) / 1e9;
    long[] all = took.stream().flatMapToLong(Arrays::stream).sorted().toArray();
    System.out.printf(
        Locale.ROOT,
        "{\"messages_per_s\": %.1f, \"p50_ms\": %.4f, \"p99_ms\": %.4f}%n",
        all.length / elapsed, all[all.length / 2] / 1e6, all[all.length * 99 / 100] / 1e6);
  }

  /** Returns the latency of each message, in nanoseconds. */
  private static long[] timesOf(Sender sender, byte[] message, double seconds) throws Exception {
    LongStream.Builder times = LongStream.builder();
    long now = System.nanoTime();
    for (long until = now + (long) (seconds * 1e9); now < until; ) {
      sender.send(message);
      long then = System.nanoTime();
      times.add(then - now);
      now = then;
    }
    return times.build().toArray();
  }
}
