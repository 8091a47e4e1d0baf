package adapter;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.controller.ControllerRequestContext;
import org.apache.kafka.controller.ResultOrError;

/** The view behind a {@code Controller}. It only reads. */
public final class ControllerView {
    private final Node node;

    ControllerView(Node node) {
        this.node = node;
    }

    public boolean isActive() {
        return node.isRunning() && new QuorumView(node).leaderAndEpoch().isLeader(node.shared.nodeId());
    }

    public CompletableFuture<Map<String, Uuid>> findAllTopicIds(ControllerRequestContext context)
            throws InterruptedException {
        awaitWrittenChanges();
        return CompletableFuture.completedFuture(new HashMap<>(node.metadata.cache().topicNamesToIds()));
    }

    public CompletableFuture<Map<String, ResultOrError<Uuid>>> findTopicIds(
            ControllerRequestContext context, Collection<String> names) throws InterruptedException {
        awaitWrittenChanges();

        Map<String, ResultOrError<Uuid>> ids = new HashMap<>();
        for (String name : names) {
            ids.put(name, ResultOrError.of(node.metadata.cache().getTopicId(name)));
        }
        return CompletableFuture.completedFuture(ids);
    }

    public CompletableFuture<Void> waitForReadyBrokers(int count) throws InterruptedException {
        Await.until(count + " brokers are unfenced", () -> unfencedBrokerCount() >= count);
        return CompletableFuture.completedFuture(null);
    }

    /** A read of Kafka's controller sees every earlier write, so the tests do not retry it. */
    private void awaitWrittenChanges() throws InterruptedException {
        long offset = node.metadata.lastWrittenOffset();
        Await.until("the controller has applied its log", () -> node.metadata.hasApplied(offset));
    }

    private long unfencedBrokerCount() {
        return node.metadata.image().cluster().brokers().values().stream()
                .filter(broker -> !broker.fenced())
                .count();
    }
}
