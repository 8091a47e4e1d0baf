import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Queue;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * An application that restarts its consumers one by one with the consumer protocol, and then again with the
 * classic protocol, while a producer keeps writing numbered records. It counts how often each is processed.
 *
 * The arguments are the broker's address and one JSON object for each application. They run concurrently.
 *
 *   {name, strategy, static, members, rounds, seed}   `name` is that of its group and of its topic
 *
 * The output is one JSON object, with the result of each application under its name.
 */
public final class RollingRestart {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final int PARTITIONS = 12;
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    private final String broker;
    private final JsonNode job;
    private final String name;
    private final Random random;
    private final List<Member> members = new ArrayList<>();
    /** The consumer of each partition, from its rebalance callbacks. */
    private final Map<TopicPartition, Member> owners = new ConcurrentHashMap<>();
    /** Number of times that each record was processed, by its value. */
    private final Map<Long, Integer> processed = new ConcurrentHashMap<>();
    private final AtomicLong produced = new AtomicLong();
    private final Queue<String> problems = new ConcurrentLinkedQueue<>();
    private volatile boolean isProducing = true;

    private RollingRestart(String broker, JsonNode job) {
        this.broker = broker;
        this.job = job;
        this.name = job.get("name").asText();
        this.random = new Random(job.get("seed").asLong());
    }

    public static void main(String[] args) throws Exception {
        var threads = Executors.newCachedThreadPool();
        Map<String, Future<ObjectNode>> running = new HashMap<>();
        for (int i = 1; i < args.length; i++) {
            var application = new RollingRestart(args[0], JSON.readTree(args[i]));
            running.put(application.name, threads.submit(application::run));
        }

        ObjectNode results = JSON.createObjectNode();
        for (var entry : running.entrySet()) {
            results.set(entry.getKey(), entry.getValue().get());
        }
        System.out.println(JSON.writeValueAsString(results));
        System.exit(0);
    }

    private ObjectNode run() {
        ObjectNode result = JSON.createObjectNode();
        var types = result.putArray("types");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.createTopics(List.of(new NewTopic(name, PARTITIONS, (short) 1))).all().get();
            Thread producer = new Thread(this::produce);
            producer.start();

            for (int index = 0; index < job.get("members").asInt(); index++) {
                members.add(start(index, "classic"));
            }
            awaitBalance();

            for (int round = 0; round < job.get("rounds").asInt(); round++) {
                for (String protocol : List.of("consumer", "classic")) {
                    restartAll(protocol);
                    types.add(admin.describeConsumerGroups(List.of(name)).all().get().get(name).type().toString());
                }
            }

            isProducing = false;
            producer.join();
            await("the last records", () -> processed.size() >= produced.get());
            for (Member member : members) {
                member.stop();
            }
        } catch (Exception error) {
            problems.add(error.toString());
        }

        result.put("produced", produced.get());
        result.put("processed", processed.size());
        result.put("repeated", processed.values().stream().filter(count -> count > 1).count());
        problems.forEach(result.putArray("problems")::add);
        return result;
    }

    private void produce() {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker);
        try (var producer = new KafkaProducer<>(settings, new LongSerializer(), new LongSerializer())) {
            while (isProducing) {
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    producer.send(new ProducerRecord<>(name, partition, null, produced.getAndIncrement()));
                }
                Thread.sleep(25);
            }
        } catch (Exception error) {
            problems.add("producer: " + error);
        }
    }

    /** Restarts each member. Half of the restarts do not wait for the previous rebalance to end. */
    private void restartAll(String protocol) throws Exception {
        for (int index = 0; index < members.size(); index++) {
            members.get(index).stop();
            members.set(index, start(index, protocol));
            if (random.nextBoolean()) {
                awaitBalance();
            } else {
                Thread.sleep(random.nextInt(700));
            }
        }
        awaitBalance();
    }

    /** Waits until every partition has an owner, and every member has processed a record. */
    private void awaitBalance() throws Exception {
        await("a balanced group",
            () -> owners.size() == PARTITIONS && members.stream().allMatch(member -> member.hasProcessed));
    }

    private void await(String what, BooleanSupplier condition) throws Exception {
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        while (!condition.getAsBoolean()) {
            if (System.nanoTime() > deadline || !problems.isEmpty()) {
                throw new TimeoutException("stopped waiting for " + what + "; the owners are " + owners);
            }
            Thread.sleep(20);
        }
    }

    private Member start(int index, String protocol) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", broker);
        settings.put("group.id", name);
        settings.put("client.id", name + "-" + protocol + "-" + index);
        settings.put("group.protocol", protocol);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        if (job.get("static").asBoolean()) {
            settings.put("group.instance.id", "instance-" + index);
        }
        if (protocol.equals("classic")) {
            settings.put("partition.assignment.strategy", job.get("strategy").asText());
            settings.put("heartbeat.interval.ms", "500");
        }

        Member member = new Member(settings);
        member.thread.start();
        return member;
    }

    /** One consumer. It commits after each poll, before a revocation, and before it stops. */
    private final class Member implements ConsumerRebalanceListener {
        final Thread thread;
        volatile boolean hasProcessed;
        private final KafkaConsumer<Long, Long> consumer;
        private final Map<TopicPartition, OffsetAndMetadata> uncommitted = new HashMap<>();
        private volatile boolean isStopping;

        Member(Properties settings) {
            this.consumer = new KafkaConsumer<>(settings, new LongDeserializer(), new LongDeserializer());
            this.thread = new Thread(this::run, settings.getProperty("client.id"));
        }

        void stop() throws Exception {
            isStopping = true;
            await(this + " to stop", () -> !thread.isAlive());
        }

        private void run() {
            try (consumer) {
                consumer.subscribe(List.of(name), this);
                while (!isStopping || !uncommitted.isEmpty()) {
                    var records = consumer.poll(Duration.ofMillis(100));
                    for (var record : records) {
                        processed.merge(record.value(), 1, Integer::sum);
                        hasProcessed = true;
                    }
                    uncommitted.putAll(records.nextOffsets());

                    try {
                        commit();
                    } catch (RebalanceInProgressException error) {
                        // A cooperative member keeps its partitions, and commits once it has rejoined.
                    }
                }
            } catch (Exception error) {
                problems.add(this + ": " + error + ", caused by " + error.getCause());
            }
        }

        private void commit() {
            if (!uncommitted.isEmpty()) {
                consumer.commitSync(uncommitted);
                uncommitted.clear();
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            for (TopicPartition partition : partitions) {
                Member other = owners.put(partition, this);
                if (other != null && other != this) {
                    problems.add(this + " got " + partition + " while " + other + " owned it");
                }
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            commit();
            partitions.forEach(partition -> owners.remove(partition, this));
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            // The client also reports a loss if it is closed during a rebalance.
            if (!isStopping) {
                problems.add(this + " lost " + partitions);
            }
            partitions.forEach(partition -> owners.remove(partition, this));
        }

        @Override
        public String toString() {
            return thread.getName();
        }
    }
}
