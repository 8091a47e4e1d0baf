package adapter;

import java.io.File;
import org.apache.kafka.raft.FileQuorumStateStore;
import org.apache.kafka.raft.KafkaRaftClient;
import org.apache.kafka.raft.LeaderAndEpoch;

/** The view behind a {@code KafkaRaftManager} and its client: the file {@code quorum-state}. */
public final class QuorumView {
    private final Node node;

    QuorumView(Node node) {
        this.node = node;
    }

    public KafkaRaftClient<?> client() {
        return StandIn.of(KafkaRaftClient.class, this);
    }

    public LeaderAndEpoch leaderAndEpoch() {
        return new FileQuorumStateStore(new File(node.metadata.directory, "quorum-state"))
                .readElectionState()
                .map(state -> new LeaderAndEpoch(state.optionalLeaderId(), state.epoch()))
                .orElse(LeaderAndEpoch.UNKNOWN);
    }
}
