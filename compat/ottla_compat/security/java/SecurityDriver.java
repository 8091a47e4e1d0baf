import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.errors.SslAuthenticationException;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the jobs of drivers.py with Kafka's Java clients: one JSON line in, one JSON line out. */
public final class SecurityDriver {
    private static final String MODULES = "org.apache.kafka.common.security.";

    record Job(String action, String address, String ca, String certificate, String mechanism,
               String username, String password, boolean isToken, String jwt, String clientId, String topic,
               String group, String transactionalId, String value, int count, int pauseMs) { }

    private static Path jwtFile;

    public static void main(String[] unused) throws Exception {
        jwtFile = Files.createTempFile("security-driver", ".jwt");
        jwtFile.toFile().deleteOnExit();
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", "file:" + jwtFile);
        ObjectMapper json = new ObjectMapper().setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE);
        BufferedReader jobs = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = jobs.readLine(); line != null; line = jobs.readLine()) {
            Object result;
            try {
                result = run(json.readValue(line, Job.class));
            } catch (Exception failed) {
                result = errorName(failed);
            }
            System.out.println(json.writeValueAsString(result));
        }
    }

    private static String errorName(Exception failed) {
        for (Throwable cause = failed; cause != null; cause = cause.getCause()) {
            if (cause instanceof SslAuthenticationException) {
                return "TLS_FAILED";
            }
            if (cause instanceof ApiException) {
                return Errors.forException(cause).name();
            }
        }
        failed.printStackTrace();
        return failed.toString();
    }

    private static Object run(Job job) throws Exception {
        Map<String, Object> config = config(job);
        if (job.action.equals("produce")) {
            return produce(job, config);
        }
        if (job.action.equals("consume")) {
            return consume(job, config);
        }
        try (Admin admin = Admin.create(config)) {
            if (job.action.equals("list_topics")) {
                return admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
            }
            admin.createTopics(List.of(new NewTopic(job.topic, 1, (short) 1))).all().get();
            return "ok";
        }
    }

    private static Map<String, Object> config(Job job) throws Exception {
        Map<String, Object> config = new HashMap<>();
        config.put("bootstrap.servers", job.address);
        config.put("client.id", job.clientId);
        config.put("security.protocol",
            (job.mechanism == null ? "" : "SASL_") + (job.ca == null ? "PLAINTEXT" : "SSL"));
        if (job.ca != null) {
            config.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", job.ca));
        }
        if (job.certificate != null) {
            config.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.location", job.certificate));
        }
        if (job.mechanism == null) {
            return config;
        }
        config.put("sasl.mechanism", job.mechanism);
        if (job.jwt != null) {
            Files.writeString(jwtFile, job.jwt);
            config.put("sasl.oauthbearer.token.endpoint.url", "file:" + jwtFile);
            config.put("sasl.login.callback.handler.class",
                MODULES + "oauthbearer.OAuthBearerLoginCallbackHandler");
            config.put("sasl.jaas.config", MODULES + "oauthbearer.OAuthBearerLoginModule required;");
        } else {
            String module =
                job.mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            config.put("sasl.jaas.config", "%s%s required username=\"%s\" password=\"%s\"%s;".formatted(
                MODULES, module, job.username, job.password, job.isToken ? " tokenauth=true" : ""));
        }
        return config;
    }

    private static String produce(Job job, Map<String, Object> config) throws Exception {
        boolean isTransactional = job.transactionalId != null;
        config.putAll(isTransactional
            ? Map.of("transactional.id", job.transactionalId)
            : Map.of("enable.idempotence", false, "retries", 0));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            if (isTransactional) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            for (int i = 0; i < job.count; i++) {
                Thread.sleep(job.pauseMs);
                producer.send(new ProducerRecord<>(job.topic, job.value)).get();
            }
            if (isTransactional) {
                producer.commitTransaction();
            }
            boolean isThrottled = producer.metrics().entrySet().stream().anyMatch(metric ->
                metric.getKey().name().equals("produce-throttle-time-max")
                    && (double) metric.getValue().metricValue() > 0);
            return isThrottled ? "throttled" : "ok";
        }
    }

    private static List<String> consume(Job job, Map<String, Object> config) {
        config.putAll(Map.of("group.id", job.group, "auto.offset.reset", "earliest",
            "enable.auto.commit", false, "isolation.level", "read_committed", "fetch.max.wait.ms", 100));
        List<String> values = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(job.topic));
            long deadline = System.nanoTime() + Duration.ofSeconds(60).toNanos();
            while (values.size() < job.count && System.nanoTime() < deadline) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            }
            consumer.commitSync();
        }
        return values;
    }
}
