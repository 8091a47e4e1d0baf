package adapter;

import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import kafka.server.KafkaApis;
import kafka.server.KafkaConfig;
import kafka.server.ReplicaManager;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.LogManager;
import scala.Option;

/**
 * The parts of a server that tests may inspect. Each shows state of the Ottla node: its applied metadata,
 * its files or its response to a request.
 *
 * <p>A public method replaces the accessor of the same name in {@code BrokerServer} and
 * {@code ControllerServer}. Their other accessors throw {@link NeedsInternals}.
 */
public final class ServerParts {
    private final Node node;
    private final AuthorizerView authorizer;

    ServerParts(Node node) {
        this.node = node;
        this.authorizer = new AuthorizerView(node);
    }

    public KRaftMetadataCache metadataCache() {
        return StandIn.forwardingTo(KRaftMetadataCache.class, node.metadata::cache);
    }

    public SocketServer socketServer() {
        return StandIn.of(SocketServer.class, new Sockets());
    }

    public KafkaApis dataPlaneRequestProcessor() {
        return StandIn.of(KafkaApis.class, new Apis());
    }

    public GroupCoordinator groupCoordinator() {
        return StandIn.of(GroupCoordinator.class, new Groups());
    }

    public Controller controller() {
        return StandIn.of(Controller.class, new ControllerView(node));
    }

    public KafkaRaftManager<?> raftManager() {
        return StandIn.of(KafkaRaftManager.class, new QuorumView(node));
    }

    public LogManager logManager() {
        return StandIn.of(LogManager.class, new LogsView(node));
    }

    public ReplicaManager replicaManager() {
        return StandIn.of(ReplicaManager.class, new ReplicasView(node));
    }

    public Option<Plugin<Authorizer>> authorizerPlugin() {
        if (!node.config.hasAuthorizer()) {
            return Option.empty();
        }
        Authorizer standIn = StandIn.of(Authorizer.class, authorizer);
        return Option.apply(Plugin.wrapInstance(standIn, null, "authorizer.class.name"));
    }

    public DelegationTokenCache tokenCache() {
        return StandIn.forwardingTo(DelegationTokenCache.class, () -> {
            var cache = new DelegationTokenCache(ScramMechanism.mechanismNames());
            var tokens = node.metadata.image().delegationTokens().tokens();
            tokens.forEach((id, token) -> cache.addToken(id, token.tokenInformation()));
            return cache;
        });
    }

    /** Returns the SCRAM credentials that the node has at this moment. */
    public CredentialProvider credentialProvider() {
        var provider = new CredentialProvider(ScramMechanism.mechanismNames(), null);
        node.metadata.image().scram().mechanisms().forEach((mechanism, users) ->
                users.forEach((user, data) ->
                        provider.updateCredential(mechanism, user, data.toCredential())));
        return provider;
    }

    void close() {
        authorizer.close();
    }

    /** The view behind a {@code SocketServer}. */
    public final class Sockets {
        public int boundPort(ListenerName listener) {
            return node.config.port(listener.value());
        }

        public KafkaConfig config() {
            return node.shared.brokerConfig();
        }
    }

    /** The view behind a {@code KafkaApis}. */
    public final class Apis {
        public int brokerId() {
            return node.shared.nodeId();
        }

        public KRaftMetadataCache metadataCache() {
            return ServerParts.this.metadataCache();
        }

        public Option<Plugin<Authorizer>> authorizerPlugin() {
            return ServerParts.this.authorizerPlugin();
        }

        public boolean isConsumerGroupProtocolEnabled() {
            var protocols = node.shared.brokerConfig().getList("group.coordinator.rebalance.protocols");
            Short level = node.metadata.image().features().finalizedVersions().get("group.version");
            return protocols.contains("consumer") && level != null && level >= 1;
        }
    }

    /** The view behind a {@code GroupCoordinator}. */
    public final class Groups {
        /** Returns the configs with which a test creates {@code __consumer_offsets}. */
        public Map<String, String> groupMetadataTopicConfigs() {
            int segmentSize = node.shared.brokerConfig().getInt("offsets.topic.segment.bytes");
            return Map.of(
                    "cleanup.policy", "compact",
                    "compression.type", "producer",
                    "segment.bytes", String.valueOf(segmentSize));
        }

        public Optional<GroupConfig> groupConfig(String group) {
            var resource = new ConfigResource(ConfigResource.Type.GROUP, group);
            Properties configs = node.metadata.cache().config(resource);
            return configs.isEmpty() ? Optional.empty() : Optional.of(new GroupConfig(configs));
        }
    }
}
