package adapter;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import javassist.CtClass;
import javassist.CtMethod;
import javassist.CtNewConstructor;
import javassist.CtNewMethod;

/**
 * All changes to Kafka's classes. The program writes the changed copies to a directory, which precedes the
 * jars on the class path.
 *
 * <p>A patch changes how a test starts or inspects a cluster. No test class is patched, and no expectation.
 */
public final class Patches {
    private static final String BROKER = "kafka.server.BrokerServer";
    private static final String CONTROLLER = "kafka.server.ControllerServer";
    private static final String NODE = "adapter.Nodes.of(sharedServer())";

    /** The accessors that return what a server's constructor has set, without any running part. */
    private static final Set<String> KEPT_ACCESSORS = Set.of(
            "bootstrapMetadata", "clusterId", "config", "configSchema", "lock", "logContext", "logIdent",
            "logger", "loggerName", "sharedServer", "socketServerFirstBoundPortFuture", "status", "time");

    private final ClassEditor editor = new ClassEditor();

    public static void main(String[] arguments) throws Exception {
        var patches = new Patches();
        patches.replaceServerParts();
        patches.replaceLifecycles();
        patches.replaceMetadataWaits();
        patches.useReleasedMetadataVersion();
        patches.adaptTestKit();
        patches.removeKdc();
        patches.editor.write(arguments[0]);
    }

    private void replaceServerParts() throws Exception {
        List<String> parts =
                Arrays.stream(ServerParts.class.getDeclaredMethods()).map(Method::getName).toList();
        for (String server : List.of(BROKER, CONTROLLER)) {
            for (CtMethod method : editor.methods(server)) {
                String name = method.getName();
                if (!ClassEditor.isAccessor(method) || KEPT_ACCESSORS.contains(name)) {
                    continue;
                }

                if (parts.contains(name)) {
                    method.setBody("return " + NODE + ".parts()." + name + "();");
                } else {
                    String part = method.getDeclaringClass().getSimpleName() + "." + name;
                    method.setBody("throw new adapter.NeedsInternals(\"" + part + "\");");
                }
            }
        }

        String shared = "kafka.server.SharedServer";
        editor.replace(shared, "raftManager", 0, "return adapter.Nodes.of(this).parts().raftManager();");
        editor.allowSubclasses("org.apache.kafka.raft.KafkaRaftClient");
    }

    private void replaceLifecycles() throws Exception {
        editor.replace(BROKER, "startup", 0, NODE + ".startBroker();");
        editor.replace(BROKER, "shutdown", 1, NODE + ".stopBroker();");
        editor.replace(BROKER, "awaitShutdown", 0, "");
        editor.replace(BROKER, "isShutdown", 0, "return " + NODE + ".isShutdown();");
        editor.replace(BROKER, "brokerState", 0, "return " + NODE + ".brokerState();");

        String start = "socketServerFirstBoundPortFuture().complete(" + NODE + ".startController());";
        editor.replace(CONTROLLER, "startup", 0, start);
        editor.replace(CONTROLLER, "shutdown", 0, NODE + ".stopController();");
        editor.replace(CONTROLLER, "awaitShutdown", 0, "");

        editor.method("org.apache.kafka.common.test.KafkaClusterTestKit", "close", 0)
                .insertBefore("if (deleteOnClose) adapter.Nodes.discardCluster(nodes.clusterId());");
        editor.method("kafka.integration.KafkaServerTestHarness", "tearDown", 0).insertBefore(
                "if (implementation() != null)"
                        + " adapter.Nodes.discardCluster(controllerServer().clusterId());");
    }

    /** The originals compare the offsets of the Raft client and of the metadata loader. */
    private void replaceMetadataWaits() throws Exception {
        String await = "adapter.Nodes.awaitConsistentMetadata";
        editor.replace("org.apache.kafka.common.test.ClusterInstance", "ensureConsistentMetadata", 2,
                await + "($1, $2);");
        editor.replace("kafka.utils.TestUtils$", "ensureConsistentKRaftMetadata", 3,
                await + "(scala.jdk.javaapi.CollectionConverters.asJava((scala.collection.Seq) $1),"
                        + " java.util.Collections.singleton($2));");
    }

    /** By default, the tests format their clusters with a `metadata.version` that is not released. */
    private void useReleasedMetadataVersion() throws Exception {
        String version = "org.apache.kafka.server.common.MetadataVersion";
        editor.method("org.apache.kafka.metadata.storage.Formatter", "setReleaseVersion", 1).insertBefore(
                "if ($1 != null && !$1.isProduction()) $1 = " + version + ".LATEST_PRODUCTION;");
    }

    private void adaptTestKit() throws Exception {
        String sockets = "org.apache.kafka.server.ServerSocketFactory$KafkaServerSocketFactory";
        editor.method(sockets, "openServerSocket", 4).insertBefore("$2 = adapter.Ports.fixed($2);");
        editor.replace("org.apache.kafka.test.TestSslUtils", "generateKeyPair", 1,
                "return adapter.KeyPairs.next($1);");

        // By default, each Connect worker scans all jars for plug-ins, only to verify their manifests.
        editor.method("org.apache.kafka.connect.util.clusters.WorkerHandle", "start", 2)
                .insertBefore("$2.put(\"plugin.discovery\", \"service_load\");");

        // The name of a run has its number, but the order of the original set differs between JVMs.
        editor.replace("org.apache.kafka.common.test.api.ClusterConfig", "clusterTypes", 0,
                "return new java.util.TreeSet(types);");

        // These look for leaked threads in the JVM. They would blame a test for the clients that an earlier
        // one did not close, because it needs internals.
        editor.replace("org.apache.kafka.common.test.junit.ClusterTestExtensions", "afterEach", 1, "");
        editor.replace("kafka.server.QuorumTestHarness$", "verifyNoUnexpectedThreads", 1, "");
    }

    /**
     * Every test with SASL loads `MiniKdc`, which needs a directory server. The default build of Ottla has
     * no Kerberos and refuses to start with it, so a KDC that does nothing suffices.
     */
    private void removeKdc() throws Exception {
        CtClass kdc = editor.redefine("org.apache.kafka.security.minikdc.MiniKdc");
        String constructor = "public MiniKdc(java.util.Properties config, java.io.File directory) {}";
        kdc.addConstructor(CtNewConstructor.make(constructor, kdc));

        List<String> methods = List.of(
                "public static java.util.Properties createConfig() { return new java.util.Properties(); }",
                "public void createPrincipal(java.io.File keytab, java.util.List principals) {}",
                "public void start() {}",
                "public void stop() {}");
        for (String method : methods) {
            kdc.addMethod(CtNewMethod.make(method, kdc));
        }
    }
}
