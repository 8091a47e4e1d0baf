package adapter;

import kafka.cluster.Partition;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.metadata.Replicas;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import scala.Option;
import scala.jdk.javaapi.OptionConverters;

/** The view behind a {@code ReplicaManager}: the replicas that the applied metadata assigns to the node. */
public final class ReplicasView {
    private final Node node;

    ReplicasView(Node node) {
        this.node = node;
    }

    public MetadataCache metadataCache() {
        return node.parts().metadataCache();
    }

    public LogManager logManager() {
        return node.parts().logManager();
    }

    public Option<UnifiedLog> localLog(TopicPartition partition) {
        return OptionConverters.toScala(logManager().getLog(partition));
    }

    public Option<Partition> onlinePartition(TopicPartition partition) {
        var topic = node.metadata.image().topics().getTopic(partition.topic());
        if (node.isShutdown() || topic == null) {
            return Option.empty();
        }

        PartitionRegistration state = topic.partitions().get(partition.partition());
        if (state == null || !Replicas.contains(state.replicas, node.shared.nodeId())) {
            return Option.empty();
        }
        return Option.apply(StandIn.of(Partition.class, new Replica(partition, state)));
    }

    /** The view behind a {@code Partition}. */
    public final class Replica {
        private final TopicPartition partition;
        private final PartitionRegistration state;

        private Replica(TopicPartition partition, PartitionRegistration state) {
            this.partition = partition;
            this.state = state;
        }

        public int getLeaderEpoch() {
            return state.leaderEpoch;
        }

        public Option<Integer> leaderReplicaIdOpt() {
            return state.hasLeader() ? Option.apply(state.leader) : Option.empty();
        }

        public Option<UnifiedLog> leaderLogIfLocal() {
            return state.leader == node.shared.nodeId() ? localLog(partition) : Option.empty();
        }
    }
}
