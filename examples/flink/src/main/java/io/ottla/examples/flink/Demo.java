package io.ottla.examples.flink;

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.ottla.examples.flink.BalanceJob.Balance;
import io.ottla.examples.flink.BalanceJob.Payment;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/** The demo driver: sends payments to {@link BalanceJob}, kills and restores it, and checks every balance. */
public final class Demo {
    private static final String USAGE =
            "Usage: java -jar flink.jar [--bootstrap-server HOST:PORT]   (default: localhost:9092)";
    private static final int PARTITIONS = 3;
    private static final int PAYMENTS = 50_000;
    private static final int PAYMENTS_PER_STEP = 100;
    private static final List<String> ACCOUNTS = List.of("alice", "bob", "carol", "dave");
    private static final ObjectMapper JSON = new ObjectMapper();

    private final String bootstrapServer;
    private final String suffix = UUID.randomUUID().toString().substring(0, 8);
    private final String paymentsTopic = "payments-" + suffix;
    private final String balancesTopic = "balances-" + suffix;
    private final Path directory = Path.of("run-" + suffix).toAbsolutePath();
    private final Path checkpoints = directory.resolve("checkpoints");
    private final List<Payment> payments = generatePayments();
    private int sent;

    private Demo(String bootstrapServer) {
        this.bootstrapServer = bootstrapServer;
    }

    public static void main(String[] args) throws Exception {
        if (args.length != 0 && !(args.length == 2 && args[0].equals("--bootstrap-server"))) {
            boolean help = List.of(args).contains("--help");
            (help ? System.out : System.err).println(USAGE);
            System.exit(help ? 0 : 2);
        }
        // Must be set before the first logger is created.
        System.setProperty("org.slf4j.simpleLogger.logFile", "demo.log");
        try {
            new Demo(args.length == 0 ? "localhost:9092" : args[1]).run();
        } catch (DemoException e) {
            System.err.println("Error: " + e.getMessage());
            System.exit(1);
        }
    }

    private void run() throws Exception {
        createTopics(topic(paymentsTopic), topic(balancesTopic));
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(
                        Map.of("bootstrap.servers", bootstrapServer, "linger.ms", 5),
                        new StringSerializer(), new StringSerializer());
                TopicReader committed = readBalances("read_committed");
                TopicReader written = readBalances("read_uncommitted")) {
            System.out.println("Starting Flink; sending payments until a checkpoint has committed balances");
            runAndKill(producer, committed, written);

            Path checkpoint = latestCheckpoint();
            int remaining = PAYMENTS - sent;
            send(producer, remaining);
            System.out.printf("Sent the other %,d payments; restoring Flink from checkpoint %s%n",
                    remaining, checkpoint.getFileName());
            runToEnd(checkpoint, committed);
            written.readToEnd();
            verify(committed, written);
        }
    }

    /** Kills the job after a checkpoint has committed balances, while a later transaction is open. */
    private void runAndKill(KafkaProducer<String, String> producer, TopicReader committed,
            TopicReader written) throws Exception {
        try (JobProcess job = startJob("flink-1.log")) {
            while (committed.count() == 0) {
                step(job, producer, written);
                committed.poll();
            }
            // These payments follow the checkpoint, so their balances are in the next transaction.
            step(job, producer, written);
            job.kill();
        }
        committed.readToEnd();
        System.out.printf("Killed Flink with SIGKILL: %,d balances written, %,d of them committed%n",
                written.count(), committed.count());
    }

    /** Sends a few payments, and waits until the job has written their balances. */
    private void step(JobProcess job, KafkaProducer<String, String> producer, TopicReader written)
            throws Exception {
        if (sent + PAYMENTS_PER_STEP >= PAYMENTS) {
            throw new DemoException("no checkpoint committed in %d payments; see %s", sent, directory);
        }
        send(producer, PAYMENTS_PER_STEP);
        while (written.count() < sent) {
            job.checkRunning(written.count() + " of " + sent + " balances written");
            written.poll();
        }
    }

    private void runToEnd(Path checkpoint, TopicReader committed) throws IOException {
        Set<Long> applied = new HashSet<>();
        committed.records().forEach(record -> applied.add(parse(record).paymentId()));
        try (JobProcess job = startJob("flink-2.log", checkpoint.toUri().toString())) {
            while (applied.size() < PAYMENTS) {
                job.checkRunning(applied.size() + " of " + PAYMENTS + " balances committed");
                committed.poll().forEach(record -> applied.add(parse(record).paymentId()));
            }
        }
        committed.readToEnd();
    }

    private void verify(TopicReader committed, TopicReader written) {
        int aborted = written.count() - committed.count();
        System.out.printf("read_uncommitted returned %,d balances; read_committed returned %,d "
                + "and skipped %,d aborted%n", written.count(), committed.count(), aborted);

        Map<String, List<Balance>> actual = new TreeMap<>();
        for (ConsumerRecord<String, String> record : committed.records()) {
            actual.computeIfAbsent(record.key(), account -> new ArrayList<>()).add(parse(record));
        }
        if (!actual.keySet().equals(Set.copyOf(ACCOUNTS))) {
            throw new DemoException("expected the keys %s, but read %s", ACCOUNTS, actual.keySet());
        }
        actual.forEach((account, balances) -> compare(account, expectedBalances(account), balances));
        if (aborted == 0) {
            throw new DemoException("no record was aborted: the kill did not interrupt a transaction");
        }

        System.out.printf("%n%-8s %9s %14s%n", "account", "payments", "final balance");
        actual.forEach((account, balances) -> System.out.printf("%-8s %,9d %,14.2f%n",
                account, balances.size(), balances.get(balances.size() - 1).cents() / 100.0));
        System.out.printf("%nVerified: the %,d committed balances equal the running sums of the payments, "
                + "once each and in order%n", committed.count());
    }

    private List<Balance> expectedBalances(String account) {
        List<Balance> balances = new ArrayList<>();
        long cents = 0;
        for (Payment payment : payments) {
            if (payment.account().equals(account)) {
                cents += payment.cents();
                balances.add(new Balance(payment.id(), account, cents));
            }
        }
        return balances;
    }

    private static void compare(String account, List<Balance> expected, List<Balance> actual) {
        for (int i = 0; i < Math.min(expected.size(), actual.size()); i++) {
            if (!expected.get(i).equals(actual.get(i))) {
                throw new DemoException("balance %d of %s differs%n  expected %s%n  but read %s",
                        i, account, expected.get(i), actual.get(i));
            }
        }
        if (expected.size() != actual.size()) {
            throw new DemoException("expected %d balances of %s, but read %d",
                    expected.size(), account, actual.size());
        }
    }

    /**
     * Returns the newest directory {@code JOB_ID/chk-N} that has a {@code _metadata} file, which marks it as
     * complete. Restoring an older checkpoint would repeat balances that are already committed.
     */
    private Path latestCheckpoint() throws IOException {
        try (Stream<Path> files = Files.walk(checkpoints)) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .map(Path::getParent)
                    .max(Comparator.comparingLong(
                            path -> Long.parseLong(path.getFileName().toString().substring("chk-".length()))))
                    .orElseThrow(() -> new DemoException("no completed checkpoint in %s", checkpoints));
        }
    }

    private JobProcess startJob(String log, String... restoreUri) throws IOException {
        Stream<String> arguments =
                Stream.of(bootstrapServer, paymentsTopic, balancesTopic, checkpoints.toUri().toString());
        return JobProcess.start(directory, directory.resolve(log),
                Stream.concat(arguments, Stream.of(restoreUri)).toArray(String[]::new));
    }

    private TopicReader readBalances(String isolationLevel) {
        return new TopicReader(bootstrapServer, balancesTopic, PARTITIONS, isolationLevel);
    }

    private static Balance parse(ConsumerRecord<String, String> record) {
        try {
            return JSON.readValue(record.value(), Balance.class);
        } catch (JsonProcessingException e) {
            throw new DemoException("invalid balance at offset %d: %s", record.offset(), record.value());
        }
    }

    private static List<Payment> generatePayments() {
        Random random = new Random(1);
        List<Payment> payments = new ArrayList<>();
        for (int id = 0; id < PAYMENTS; id++) {
            String account = ACCOUNTS.get(random.nextInt(ACCOUNTS.size()));
            payments.add(new Payment(id, account, random.nextInt(-9_000, 10_000)));
        }
        return payments;
    }

    /** Sends the next {@code count} payments, and waits for their acknowledgments. */
    private void send(KafkaProducer<String, String> producer, int count)
            throws IOException, ExecutionException, InterruptedException {
        List<Future<RecordMetadata>> results = new ArrayList<>();
        for (Payment payment : payments.subList(sent, sent + count)) {
            String value = JSON.writeValueAsString(payment);
            results.add(producer.send(new ProducerRecord<>(paymentsTopic, payment.account(), value)));
        }
        for (Future<RecordMetadata> result : results) {
            result.get();
        }
        sent += count;
    }

    private void createTopics(NewTopic... topics) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrapServer,
                "request.timeout.ms", 10_000, "default.api.timeout.ms", 10_000);
        try (Admin admin = Admin.create(config)) {
            admin.createTopics(List.of(topics)).all().get();
        } catch (ExecutionException | KafkaException e) {
            throw new DemoException(
                    "cannot create topics at %s; start a broker or set --bootstrap-server (%s)",
                    bootstrapServer, Objects.requireNonNullElse(e.getCause(), e).getMessage());
        }
    }

    private static NewTopic topic(String name) {
        return new NewTopic(name, Optional.of(PARTITIONS), Optional.empty());
    }
}
