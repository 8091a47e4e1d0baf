package adapter;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import kafka.server.SharedServer;
import org.apache.kafka.common.utils.Utils;

/** The nodes of this JVM, which runs one test at a time. A cluster may outlive a test, but not its class. */
public final class Nodes {
    private static final Map<SharedServer, Node> NODES = new LinkedHashMap<>();
    private static final List<String> CRASHES = new ArrayList<>();
    private static boolean hasTestUsedNode;

    private Nodes() {}

    /** Returns the node that replaces the servers of {@code shared}. */
    public static synchronized Node of(SharedServer shared) throws IOException {
        if (!NODES.containsKey(shared)) {
            NODES.put(shared, new Node(shared));
        }
        return NODES.get(shared);
    }

    /** Waits until the running {@code brokers} have applied every record that the controllers have. */
    public static void awaitConsistentMetadata(
            Collection<KafkaBroker> brokers, Collection<ControllerServer> controllers)
            throws IOException, InterruptedException {
        long offset = -1;
        for (ControllerServer controller : controllers) {
            offset = Math.max(offset, of(controller.sharedServer()).metadata.lastWrittenOffset());
        }

        for (KafkaBroker broker : brokers) {
            Node node = of(((BrokerServer) broker).sharedServer());
            long target = offset;
            Await.until(
                    "node " + node.shared.nodeId() + " has applied the metadata offset " + target,
                    () -> node.isShutdown() || node.metadata.hasApplied(target));
        }
    }

    /** Lets the nodes of a cluster be killed instead of stopped. */
    public static void discardCluster(String clusterId) {
        ofCluster(clusterId).forEach(Node::discard);
    }

    static List<Node> ofCluster(String clusterId) {
        return all().stream().filter(node -> node.shared.clusterId().equals(clusterId)).toList();
    }

    static synchronized void reportStart() {
        hasTestUsedNode = true;
    }

    static synchronized void reportCrash(String description) {
        CRASHES.add(description);
    }

    static synchronized void beginTest() {
        CRASHES.clear();
        hasTestUsedNode = all().stream().anyMatch(Node::isRunning);
    }

    /** Returns {@code true} if a node has run during the current test. */
    static synchronized boolean hasTestUsedNode() {
        return hasTestUsedNode;
    }

    /** Describes each node that has exited or hung during the current test. */
    static List<String> crashes() throws IOException {
        for (Node node : all()) {
            node.checkAlive();
        }
        synchronized (Nodes.class) {
            return List.copyOf(CRASHES);
        }
    }

    static void copyLogs(Path directory) throws IOException {
        for (Node node : all()) {
            Files.copy(node.log, directory.resolve(node.log.getFileName()));
        }
    }

    /** Removes the clusters of which no node runs, with their files. */
    static void removeStoppedClusters() throws IOException {
        for (Node node : all()) {
            if (ofCluster(node.shared.clusterId()).stream().noneMatch(Node::isRunning)) {
                remove(node);
            }
        }
    }

    /** Kills and removes all nodes, also those that a failed test has left behind. */
    static void removeAll() throws IOException, InterruptedException {
        for (Node node : all()) {
            node.discard();
            node.stopController();
        }
        removeStoppedClusters();
    }

    private static void remove(Node node) throws IOException {
        synchronized (Nodes.class) {
            NODES.remove(node.shared);
        }

        Files.delete(node.log);
        Utils.delete(new File(node.shared.brokerConfig().metadataLogDir()));
        if (node.config.hasBrokerRole()) {
            for (String directory : node.shared.brokerConfig().logDirs()) {
                Utils.delete(new File(directory));
            }
        }
    }

    private static synchronized List<Node> all() {
        return List.copyOf(NODES.values());
    }
}
