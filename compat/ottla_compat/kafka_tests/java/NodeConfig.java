package adapter;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import scala.jdk.javaapi.CollectionConverters;

/**
 * The configuration of one node: the test's own, with fixed ports, and with Ottla's built-in functions in
 * the place of some plug-ins. Ottla judges every other config, and refuses to start with another plug-in.
 */
final class NodeConfig {
    /** The password of the users that the adapter adds. */
    static final String PASSWORD = "secret";

    /** An added listener of brokers with an authorizer, through which {@link AuthorizerView} writes ACLs. */
    private static final String ADMIN_LISTENER = "ADAPTER";

    private static final String ADMIN_USER = "adapter";

    /** A port at which the test's clients connect, and from which a {@link LoginRelay} leads to the node. */
    record Relay(int port, int nodePort, String user) {}

    final int httpPort = Ports.next();
    final List<Relay> relays = new ArrayList<>();

    private final SharedServer shared;
    private final KafkaConfig kafka;
    private final Properties properties = new Properties();

    /** The port that clients use, by listener name. */
    private final Map<String, Integer> ports = new LinkedHashMap<>();

    /** The port that the node binds, by listener name. */
    private final Map<String, Integer> boundPorts = new LinkedHashMap<>();

    NodeConfig(SharedServer shared) throws IOException {
        this.shared = shared;
        this.kafka = shared.brokerConfig();

        copyOriginals();
        takeOverPorts();
        setVoters();
        setAdvertisedListeners();

        replaceSecurityPlugIns();
        if (hasAuthorizer()) {
            addAdminUser();
        }
        replaceSharePersister();
        replaceRemoteStorage();
        setOttlaConfigs();
    }

    boolean hasBrokerRole() {
        return properties.getProperty("process.roles").contains("broker");
    }

    boolean hasAuthorizer() {
        return !properties.getProperty("authorizer.class.name", "").isEmpty();
    }

    int port(String listener) {
        Integer port = ports.get(listener);
        if (port == null) {
            throw new IllegalArgumentException("node " + shared.nodeId() + " has no listener " + listener);
        }
        return port;
    }

    int controllerPort() {
        return port(kafka.controllerListenerNames().get(0));
    }

    /** Returns the configs of an admin client that is a super user of this broker. */
    Map<String, Object> adminConfigs() {
        return Map.of(
                "bootstrap.servers", "localhost:" + port(ADMIN_LISTENER),
                "security.protocol", "SASL_PLAINTEXT",
                "sasl.mechanism", "PLAIN",
                "sasl.jaas.config", plainLogin(ADMIN_USER));
    }

    /** Returns the node's properties with all of its roles. */
    Properties forAllRoles() {
        var all = (Properties) properties.clone();
        all.put("listeners", listeners(boundPorts));
        return all;
    }

    /** Returns the properties of a combined node whose broker the test has stopped. */
    Properties forControllerRole() {
        var controllerPorts = new LinkedHashMap<>(boundPorts);
        controllerPorts.keySet().retainAll(kafka.controllerListenerNames());

        var controller = (Properties) properties.clone();
        controller.put("process.roles", "controller");
        controller.put("listeners", listeners(controllerPorts));
        controller.put("log.dirs", kafka.metadataLogDir());
        controller.remove("advertised.listeners");
        return controller;
    }

    private void copyOriginals() {
        kafka.originals().forEach((key, value) -> {
            // The test kit enables unreleased API versions and features everywhere. Ottla has none.
            if (value != null && !key.startsWith("unstable.")) {
                properties.put(key, text(value));
            }
        });

        if (!hasBrokerRole()) {
            properties.putIfAbsent("log.dirs", kafka.metadataLogDir());
        }
    }

    /** Releases the sockets that the test kit has bound for this node, and keeps their ports. */
    private void takeOverPorts() throws IOException {
        for (Endpoint endpoint : CollectionConverters.asJava(kafka.listeners())) {
            var address = new InetSocketAddress("localhost", endpoint.port());
            try (var channel = shared.socketFactory().openServerSocket(endpoint.listener(), address, 1, -1)) {
                ports.put(endpoint.listener(), channel.socket().getLocalPort());
            }
        }
        boundPorts.putAll(ports);

        String protocols = kafka.effectiveListenerSecurityProtocolMap().entrySet().stream()
                .map(entry -> entry.getKey().value() + ":" + entry.getValue().name)
                .collect(Collectors.joining(","));
        properties.put("listener.security.protocol.map", protocols);
    }

    /** The Scala harness configures its only voter with port 0, and passes the real port in memory. */
    private void setVoters() {
        if (!properties.getProperty("controller.quorum.voters", "").endsWith(":0")) {
            return;
        }

        String voter = shared.nodeId() + "@localhost:";
        if (hasBrokerRole()) {
            var only = shared.controllerQuorumVotersFuture().join().entrySet().iterator().next();
            voter = only.getKey() + "@localhost:" + only.getValue().getPort();
        } else {
            voter += controllerPort();
        }
        properties.put("controller.quorum.voters", voter);
    }

    private void setAdvertisedListeners() {
        if (!hasBrokerRole()) {
            return;
        }

        List<String> advertised = new ArrayList<>();
        for (Endpoint endpoint : CollectionConverters.asJava(kafka.effectiveAdvertisedBrokerListeners())) {
            String host = endpoint.host() == null ? "localhost" : endpoint.host();
            int port = endpoint.port() == 0 ? port(endpoint.listener()) : endpoint.port();
            advertised.add(endpoint.listener() + "://" + host + ":" + port);
        }
        properties.put("advertised.listeners", String.join(",", advertised));
    }

    /** Replaces the principal builders and authorizers that only prepare a test, and are not its subject. */
    private void replaceSecurityPlugIns() {
        // This builder and the authorizer beside it allow everything.
        if (removePrincipalBuilder("TestPrincipalBuilderReturningAuthorized")) {
            properties.remove("authorizer.class.name");
        }

        // These name the user after the listener. The user of the controller's listener is a super user.
        if (removePrincipalBuilder("AbstractAuthorizerIntegrationTest$PrincipalBuilder")
                || removePrincipalBuilder("PlaintextEndToEndAuthorizationTest$Test")) {
            append("super.users", ";", "User:ANONYMOUS");
            if (hasBrokerRole()) {
                relayBrokerListeners();
            }
        }

        // These take the user from the certificate's subject.
        String serverRules = "RULE:^O=A server,CN=.*$/server/,RULE:^O=A .*,CN=super-user$/server/";
        if (removePrincipalBuilder("SslEndToEndAuthorizationTest$TestPrincipalBuilder")) {
            properties.put("ssl.principal.mapping.rules", serverRules + ",DEFAULT");
        }
        if (removePrincipalBuilder("SslAdminIntegrationTest$TestPrincipalBuilder")) {
            String otherRules = "RULE:^O=A .*,CN=client$/client/,RULE:^.*$/ANONYMOUS/";
            properties.put("ssl.principal.mapping.rules", serverRules + "," + otherRules);
        }

        // This one adds hooks to the standard authorizer, which most tests of its class do not use.
        if (properties.getProperty("authorizer.class.name", "").endsWith("$TestableStandardAuthorizer")) {
            properties.put("authorizer.class.name", StandardAuthorizer.class.getName());
        }
    }

    /** Removes the builders whose class name contains {@code name}. Returns {@code true} if there was one. */
    private boolean removePrincipalBuilder(String name) {
        return properties.entrySet().removeIf(entry ->
                entry.getKey().toString().endsWith("principal.builder.class")
                        && entry.getValue().toString().contains(name));
    }

    private void relayBrokerListeners() {
        for (String listener : ports.keySet()) {
            if (!kafka.controllerListenerNames().contains(listener)) {
                var relay = new Relay(port(listener), Ports.next(), listener.toLowerCase(Locale.ROOT));
                relays.add(relay);
                boundPorts.put(listener, relay.nodePort());
                requireLogin(listener, relay.user());
            }
        }

        // A broker would log in to a listener with SASL, which a relay has already done.
        properties.put("inter.broker.listener.name", ADMIN_LISTENER);
        properties.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
    }

    private void addAdminUser() {
        append("super.users", ";", "User:" + ADMIN_USER);
        if (!hasBrokerRole()) {
            return;
        }

        int port = Ports.next();
        ports.put(ADMIN_LISTENER, port);
        boundPorts.put(ADMIN_LISTENER, port);
        append("advertised.listeners", ",", ADMIN_LISTENER + "://localhost:" + port);
        requireLogin(ADMIN_LISTENER, ADMIN_USER);
    }

    /** Makes {@code listener} one with SASL/PLAIN, whose only user is {@code user}. */
    private void requireLogin(String listener, String user) {
        String key = "listener.security.protocol.map";
        List<String> protocols = new ArrayList<>(List.of(properties.getProperty(key).split(",")));
        protocols.removeIf(entry -> entry.startsWith(listener + ":"));
        protocols.add(listener + ":SASL_PLAINTEXT");
        properties.put(key, String.join(",", protocols));

        String prefix = "listener.name." + listener.toLowerCase(Locale.ROOT);
        properties.put(prefix + ".sasl.enabled.mechanisms", "PLAIN");
        properties.put(prefix + ".plain.sasl.jaas.config", plainLogin(user));
    }

    /** Without a persister, Kafka needs no topic for the share state. Ottla's must fit on one broker. */
    private void replaceSharePersister() {
        if ("".equals(properties.remove("group.share.persister.class.name"))) {
            properties.putIfAbsent("share.coordinator.state.topic.replication.factor", "1");
            properties.putIfAbsent("share.coordinator.state.topic.min.isr", "1");
            properties.putIfAbsent("share.coordinator.state.topic.num.partitions", "1");
        }
    }

    /** Replaces the tests' plug-ins for tiered storage with a directory, which the cluster shares. */
    private void replaceRemoteStorage() throws IOException {
        if (properties.remove("remote.log.storage.manager.class.name") == null) {
            return;
        }
        properties.remove("remote.log.metadata.manager.class.name");
        properties.keySet().removeIf(key -> key.toString().startsWith("rsm.config."));
        if (!kafka.getBoolean("remote.log.storage.system.enable")) {
            return;
        }

        Path directory = Path.of(System.getProperty("java.io.tmpdir"), "remote-" + shared.clusterId());
        properties.put("ottla.remote.storage.url", "file://" + Files.createDirectories(directory));
        properties.putIfAbsent("rlmm.config.remote.log.metadata.topic.replication.factor", "1");
    }

    private void setOttlaConfigs() {
        properties.put("ottla.http.listener", "localhost:" + httpPort);
        properties.put("ottla.http.metrics.login.required", "false");
        properties.put("ottla.shard.count", System.getProperty("ottla.shards"));
        properties.put("ottla.journal.file.bytes", "1048576");

        // Ottla expires producer ids in its check of the retention, and not on a timer of their own.
        String interval = properties.getProperty("producer.id.expiration.check.interval.ms");
        if (interval != null) {
            properties.putIfAbsent("log.retention.check.interval.ms", interval);
            properties.putIfAbsent("log.initial.task.delay.ms", interval);
        }

        // This is Kafka's default. If it is not set, Ottla fences a broker that a busy machine has delayed
        // for a second.
        properties.putIfAbsent("broker.session.timeout.ms", "9000");
    }

    private void append(String key, String separator, String element) {
        String before = properties.getProperty(key, "");
        properties.put(key, before.isEmpty() ? element : before + separator + element);
    }

    private static String listeners(Map<String, Integer> ports) {
        return ports.entrySet().stream()
                .map(entry -> entry.getKey() + "://localhost:" + entry.getValue())
                .collect(Collectors.joining(","));
    }

    /** Returns a JAAS entry with which {@code user} logs in, and with which a listener admits that user. */
    private static String plainLogin(String user) {
        return "org.apache.kafka.common.security.plain.PlainLoginModule required"
                + " username=\"%1$s\" password=\"%2$s\" user_%1$s=\"%2$s\";".formatted(user, PASSWORD);
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof List<?> list) {
            return list.stream().map(NodeConfig::text).collect(Collectors.joining(","));
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        return value.toString();
    }
}
