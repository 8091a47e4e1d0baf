import java.util.Arrays;
import java.util.concurrent.CyclicBarrier;

/** Threads that each send one message, wait until it is acknowledged, and send the next. */
final class Senders {
  /** JIT warm-up, which is not measured. Ten Kafka producers on two cores need half a minute for it. */
  private static final double WARM_UP_SECONDS = 30;

  interface Sender {
    void send(byte[] message) throws Exception;
  }

  interface Factory {
    Sender make(int at) throws Exception;
  }

  private final long[][] took;
  private final CyclicBarrier begin;
  private final CyclicBarrier end;
  private long began;

  private Senders(int count) {
    took = new long[count][];
    begin = new CyclicBarrier(count, () -> began = System.nanoTime());
    end = new CyclicBarrier(count, this::print);
  }

  /** Runs the measured rounds. Each prints a JSON line with messages per second and latency percentiles. */
  static void run(int count, double seconds, int rounds, int size, Factory factory) {
    Senders senders = new Senders(count);
    for (int at = 0; at < count; at++) {
      int own = at;
      new Thread(() -> {
        try {
          byte[] message = new byte[size];
          Arrays.fill(message, (byte) ('a' + own % 26));
          Sender sender = factory.make(own);
          timesOf(sender, message, WARM_UP_SECONDS);
          for (int round = 0; round < rounds; round++) {
            senders.begin.await();
            senders.took[own] = timesOf(sender, message, seconds);
            senders.end.await();
          }
          System.exit(0);
        } catch (Exception error) {
          error.printStackTrace();
          System.exit(1);
        }
      }).start();
    }
  }

  /** Latency of each message, in nanoseconds. */
  private static long[] timesOf(Sender sender, byte[] message, double seconds) throws Exception {
    long[] times = new long[1 << 20];
    int sent = 0;
    long now = System.nanoTime();
    for (long until = now + (long) (seconds * 1e9); now < until && sent < times.length; sent++) {
      sender.send(message);
      long then = System.nanoTime();
      times[sent] = then - now;
      now = then;
    }
    return Arrays.copyOf(times, sent);
  }

  private void print() {
    double elapsed = (System.nanoTime() - began) / 1e9;
    long[] all = Arrays.stream(took).flatMapToLong(Arrays::stream).sorted().toArray();
    System.out.printf(
        "{\"messages_per_s\": %.1f, \"p50_ms\": %.4f, \"p99_ms\": %.4f}%n",
        all.length / elapsed, all[all.length / 2] / 1e6, all[all.length * 99 / 100] / 1e6);
  }
}
