package adapter;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import kafka.server.SharedServer;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.properties.PropertiesUtils;

/**
 * An Ottla node, in the place of the broker and the controller that share a {@code SharedServer}.
 *
 * <p>A test can stop the broker of a combined node and keep its controller. One process has both roles in
 * Ottla, so the node then restarts as a controller, and later with both roles again.
 */
public final class Node {
    final SharedServer shared;
    final NodeConfig config;
    final MetadataView metadata;
    final Path log;

    private final ServerParts parts;
    private final List<LoginRelay> relays = new ArrayList<>();

    /** The running process, or {@code null}. */
    private volatile NodeProcess process;

    private boolean hasProcessAllRoles;
    private boolean isControllerStarted;
    private volatile boolean isBrokerStarted;

    /** If set, the test needs the cluster no more, and a stop is a kill, which is faster. */
    private volatile boolean isDiscarded;

    Node(SharedServer shared) throws IOException {
        this.shared = shared;
        config = new NodeConfig(shared);
        metadata = new MetadataView(shared, config.httpPort);
        log = Files.createTempFile("node-" + shared.nodeId() + "-", ".log");
        parts = new ServerParts(this);
    }

    public ServerParts parts() {
        return parts;
    }

    public boolean isShutdown() {
        return !isBrokerStarted;
    }

    public BrokerState brokerState() {
        return isBrokerStarted ? BrokerState.RUNNING : BrokerState.NOT_RUNNING;
    }

    /** Starts the broker, and returns when it serves clients. */
    public void startBroker() throws IOException, InterruptedException {
        NodeProcess started = startAllRoles();
        try {
            started.awaitReady();
        } catch (IllegalStateException refused) {
            forget(started);
            throw refused;
        }
        isBrokerStarted = true;
    }

    /** Starts the controller, and returns its port. */
    public Integer startController() throws IOException, InterruptedException {
        NodeProcess started;
        synchronized (this) {
            isControllerStarted = true;
            started = startAllRoles();
        }

        try {
            started.awaitListening(config.controllerPort());
        } catch (IllegalStateException refused) {
            forget(started);
            throw refused;
        }
        return config.controllerPort();
    }

    public synchronized void stopBroker() throws IOException, InterruptedException {
        if (process == null || !hasProcessAllRoles) {
            return;
        }

        stopProcess();
        if (isControllerStarted && !isDiscarded) {
            startProcess(config.forControllerRole());
            hasProcessAllRoles = false;
            process.awaitListening(config.controllerPort());
        }
    }

    public synchronized void stopController() throws IOException, InterruptedException {
        isControllerStarted = false;
        stopProcess();
    }

    boolean isRunning() {
        return process != null;
    }

    void discard() {
        isDiscarded = true;
    }

    /** Reports a process that has exited although the test did not stop it. */
    synchronized void checkAlive() throws IOException {
        if (process != null && process.hasCrashed()) {
            Nodes.reportCrash("node " + shared.nodeId() + " has exited by itself");
            forget(process);
        }
    }

    /** The test kit starts both roles of a combined node at the same time, and they share the process. */
    private synchronized NodeProcess startAllRoles() throws IOException, InterruptedException {
        if (process != null && hasProcessAllRoles) {
            return process;
        }

        stopProcess();
        boolean isFirstStart = Files.size(log) == 0;
        if (isFirstStart) {
            writeDirectoryIds();
        }
        for (NodeConfig.Relay relay : config.relays) {
            relays.add(new LoginRelay(relay.port(), relay.nodePort(), relay.user()));
        }
        startProcess(config.forAllRoles());
        hasProcessAllRoles = true;
        return process;
    }

    /** The test kit gives its servers other directory ids than its formatter writes, and expects those. */
    private void writeDirectoryIds() throws IOException {
        for (var directory : shared.metaPropsEnsemble().logDirProps().entrySet()) {
            Path file = Path.of(directory.getKey(), "meta.properties");
            if (Files.exists(file)) {
                Properties identity = directory.getValue().toProperties();
                PropertiesUtils.writePropertiesFile(identity, file.toString(), false);
            }
        }
    }

    private void startProcess(Properties properties) throws IOException {
        process = new NodeProcess(properties, log);
        Nodes.reportStart();
    }

    private void stopProcess() throws IOException, InterruptedException {
        checkAlive();
        if (process == null) {
            return;
        }

        if (isDiscarded) {
            process.kill();
        } else if (!process.stop()) {
            Nodes.reportCrash("node " + shared.nodeId() + " did not shut down");
        }
        forget(process);
    }

    /** Releases what belongs to a process that has exited, unless another thread has done so. */
    private synchronized void forget(NodeProcess exited) throws IOException {
        if (process != exited) {
            return;
        }

        process = null;
        isBrokerStarted = false;
        parts.close();
        for (LoginRelay relay : relays) {
            relay.close();
        }
        relays.clear();
    }
}
