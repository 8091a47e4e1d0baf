package io.ottla.examples.spark;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.spark.sql.SparkSession;

/** The demo driver: sends orders to {@link InvoiceJob}, kills and restarts it, and checks both outputs. */
public final class Demo {
    private static final String USAGE =
            "Usage: java -jar spark.jar [--bootstrap-server HOST:PORT]   (default: localhost:9092)";
    private static final int PARTITIONS = 3;
    private static final int ORDERS = 100_000;
    private static final int ORDERS_BEFORE_KILL = 80_000;
    /** Early in the third micro-batch, so that the kill is likely to interrupt the Kafka sink. */
    private static final int KILL_AT_INVOICES = 21_000;
    private static final List<String> PRODUCTS = List.of("cable", "keyboard", "monitor", "mouse");

    private record Order(long id, String product, int quantity, long priceCents) {
        long totalCents() {
            return quantity * priceCents;
        }
    }

    private record Invoice(String key, String value) {}

    private final String bootstrapServer;
    private final String suffix = UUID.randomUUID().toString().substring(0, 8);
    private final String ordersTopic = "orders-" + suffix;
    private final String invoicesTopic = "invoices-" + suffix;
    private final Path directory = Path.of("run-" + suffix).toAbsolutePath();
    private final List<Order> orders = generateOrders();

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
        System.setProperty("log4j2.configurationFile", "classpath:demo-log4j2.properties");
        try {
            new Demo(args.length == 0 ? "localhost:9092" : args[1]).run();
        } catch (DemoException e) {
            System.err.println("Error: " + e.getMessage());
            System.exit(1);
        }
    }

    private void run() throws Exception {
        createTopics(topic(ordersTopic), topic(invoicesTopic).configs(Map.of("cleanup.policy", "compact")));
        send(orders.subList(0, ORDERS_BEFORE_KILL));
        System.out.printf("Sent %,d orders; starting Spark%n", ORDERS_BEFORE_KILL);
        try (TopicReader invoices = new TopicReader(bootstrapServer, invoicesTopic, PARTITIONS)) {
            runAndKill(invoices);
            int invoicesAtKill = invoices.count();
            send(orders.subList(ORDERS_BEFORE_KILL, ORDERS));
            System.out.printf("Sent %,d more orders; restarting Spark from its checkpoints%n",
                    ORDERS - ORDERS_BEFORE_KILL);
            runToEnd(invoices);
            verify(invoices, invoicesAtKill);
        }
    }

    private void runAndKill(TopicReader invoices) throws IOException {
        try (JobProcess job = startJob("spark-1.log")) {
            while (invoices.count() < KILL_AT_INVOICES) {
                job.checkRunning(invoices.count() + " invoices");
                invoices.poll();
            }
            job.kill();
        }
        invoices.readToEnd();
        System.out.printf("Killed Spark with SIGKILL after %,d invoices%n", invoices.count());
        if (invoices.count() >= ORDERS_BEFORE_KILL) {
            throw new DemoException("the kill came after the job had processed all of its input");
        }
        for (String query : List.of("archive", "publish")) {
            Path checkpoint = directory.resolve("checkpoints").resolve(query);
            long started = countBatches(checkpoint.resolve("offsets"));
            long committed = countBatches(checkpoint.resolve("commits"));
            System.out.printf("  query %s: %d micro-batches committed, %d interrupted%n",
                    query, committed, started - committed);
            if (committed == 0) {
                throw new DemoException("the kill came before the first commit of query %s", query);
            }
        }
    }

    private void runToEnd(TopicReader invoices) throws IOException {
        Set<String> keys = new HashSet<>();
        invoices.records().forEach(record -> keys.add(record.key()));
        try (JobProcess job = startJob("spark-2.log")) {
            while (keys.size() < ORDERS) {
                job.checkRunning("invoices for " + keys.size() + " of " + ORDERS + " orders");
                invoices.poll().forEach(record -> keys.add(record.key()));
            }
        }
        invoices.readToEnd();
        System.out.printf("Received invoices for %,d orders; reading the Parquet files%n", keys.size());
    }

    private void verify(TopicReader invoices, int invoicesAtKill) {
        List<Order> archived = readParquet();
        compare("Parquet rows", orders, archived);

        // Only exact copies are dropped: a second value for the same key fails the comparison.
        List<Invoice> distinct = invoices.records().stream().map(Demo::toInvoice).distinct().toList();
        compare("invoices", orders.stream().map(Demo::expectedInvoice).toList(), distinct);
        int duplicates = invoices.count() - distinct.size();
        if (duplicates >= invoicesAtKill) {
            throw new DemoException("%d duplicates: the job did not resume from its checkpoint", duplicates);
        }

        System.out.printf("%n%-34s %8s %9s %11s%n", "output", "records", "distinct", "duplicates");
        printRow("Parquet files (exactly once)", archived.size(), new HashSet<>(archived).size());
        printRow("invoices topic (at least once)", invoices.count(), distinct.size());
        System.out.printf("%nVerified: the Parquet rows equal the %,d generated orders, "
                + "and each key has only its expected invoice%n", ORDERS);
    }

    private static void printRow(String output, int records, int distinct) {
        System.out.printf("%-34s %,8d %,9d %,11d%n", output, records, distinct, records - distinct);
    }

    /** Throws unless both lists contain the same elements equally often, in any order. */
    private static <T> void compare(String name, List<T> expected, List<T> actual) {
        Map<T, Integer> surplus = new HashMap<>();
        actual.forEach(element -> surplus.merge(element, 1, Integer::sum));
        expected.forEach(element -> surplus.merge(element, -1, Integer::sum));
        surplus.values().removeIf(count -> count == 0);
        if (!surplus.isEmpty()) {
            String examples = surplus.entrySet().stream().limit(5)
                    .map(entry -> "%n  %+d %s".formatted(entry.getValue(), entry.getKey()))
                    .collect(Collectors.joining());
            throw new DemoException("%d %s are missing (-) or unexpected (+), for example:%s",
                    surplus.size(), name, examples);
        }
    }

    /** Reads the archive with Spark, which skips the files of micro-batches that were not committed. */
    private List<Order> readParquet() {
        JobProcess.LOCAL_MODE.forEach(System::setProperty);
        SparkSession spark = SparkSession.builder().appName("verify").getOrCreate();
        try {
            return spark.read().parquet(directory.resolve("orders").toString())
                    .select("id", "product", "quantity", "priceCents").collectAsList().stream()
                    .map(row -> new Order(row.getLong(0), row.getString(1), row.getInt(2), row.getLong(3)))
                    .toList();
        } finally {
            spark.stop();
        }
    }

    /** Returns the number of entries in one of a checkpoint's logs, whose files are named by batch id. */
    private static long countBatches(Path log) throws IOException {
        try (Stream<Path> files = Files.list(log)) {
            return files.filter(file -> file.getFileName().toString().matches("\\d+")).count();
        }
    }

    private JobProcess startJob(String log) throws IOException {
        return JobProcess.start(directory, directory.resolve(log),
                bootstrapServer, ordersTopic, invoicesTopic, directory.toString());
    }

    private static Invoice toInvoice(ConsumerRecord<String, String> record) {
        return new Invoice(record.key(), record.value());
    }

    private static Invoice expectedInvoice(Order order) {
        return new Invoice(Long.toString(order.id()),
                "{\"product\":\"" + order.product() + "\",\"totalCents\":" + order.totalCents() + "}");
    }

    private static List<Order> generateOrders() {
        Random random = new Random(1);
        List<Order> orders = new ArrayList<>();
        for (int id = 0; id < ORDERS; id++) {
            String product = PRODUCTS.get(random.nextInt(PRODUCTS.size()));
            orders.add(new Order(id, product, random.nextInt(1, 6), random.nextInt(500, 30_000)));
        }
        return orders;
    }

    private void send(List<Order> batch) throws IOException, ExecutionException, InterruptedException {
        ObjectMapper json = new ObjectMapper();
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", bootstrapServer, "linger.ms", 5),
                new StringSerializer(), new StringSerializer())) {
            List<Future<RecordMetadata>> results = new ArrayList<>();
            for (Order order : batch) {
                results.add(producer.send(new ProducerRecord<>(
                        ordersTopic, Long.toString(order.id()), json.writeValueAsString(order))));
            }
            for (Future<RecordMetadata> result : results) {
                result.get();
            }
        }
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
