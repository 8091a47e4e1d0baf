import java.io.BufferedWriter;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces the records of numbered.py at a fixed rate, with Kafka's default producer config (idempotent,
 * acks=all).
 *
 * <p>Usage: SteadyProducer BROKERS TOPIC PARTITIONS NAME RATE FILE [KEY=VALUE ...]. When standard input is
 * closed, it waits for its in-flight sends and exits. Each result is a line in FILE: "partition offset number
 * due_ms completed_ms". A failed send has offset -1, and the error at the end of the line. The records of
 * partition P are named NAME-P. due_ms is the time scheduled by the rate, not the actual send time.
 */
public final class SteadyProducer {
    public static void main(String[] args) throws Exception {
        int partitions = Integer.parseInt(args[2]);
        int rate = Integer.parseInt(args[4]);
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", args[0], "client.id", args[3]));
        for (int i = 6; i < args.length; i++) {
            String[] pair = args[i].split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        AtomicLong open = new AtomicLong();
        boolean[] isEnding = {false};
        Thread waitForEnd = new Thread(() -> {
            try {
                while (System.in.read() >= 0) { }
            } catch (java.io.IOException ended) {
                // Treat a read error as the end of input.
            }
            synchronized (isEnding) {
                isEnding[0] = true;
            }
        });
        waitForEnd.setDaemon(true);
        waitForEnd.start();
        try (BufferedWriter results = Files.newBufferedWriter(Path.of(args[5]));
             KafkaProducer<byte[], byte[]> producer =
                 new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            long begun = System.nanoTime();
            long begunMs = System.currentTimeMillis();
            for (long count = 0; ; count++) {
                synchronized (isEnding) {
                    if (isEnding[0]) {
                        break;
                    }
                }
                long due = count * 1_000_000_000L / rate;
                long wait = begun + due - System.nanoTime();
                if (wait > 0) {
                    LockSupport.parkNanos(wait);
                }
                int partition = (int) (count % partitions);
                long number = count / partitions;
                long dueMs = begunMs + due / 1_000_000;
                byte[] value = value(args[3] + "-" + partition, number);
                open.incrementAndGet();
                producer.send(new ProducerRecord<>(args[1], partition, null, value), (metadata, error) -> {
                    long now = System.currentTimeMillis();
                    long offset = error == null ? metadata.offset() : -1;
                    String end = error == null ? "" : " " + error.toString().replaceAll("\\s+", " ");
                    try {
                        results.write(partition + " " + offset + " " + number + " " + dueMs + " " + now + end + "\n");
                        results.flush();
                    } catch (java.io.IOException full) {
                        System.err.println(full);
                        Runtime.getRuntime().halt(1);
                    }
                    open.decrementAndGet();
                });
            }
            producer.flush();
        }
        if (open.get() != 0) {
            System.err.println(open.get() + " records were never completed");
            System.exit(1);
        }
    }

    private static byte[] value(String name, long number) {
        return (name + " " + number + " " + "x".repeat((int) (number * 7919 % 200))).getBytes(StandardCharsets.UTF_8);
    }
}
