package adapter;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.AclDeleteResult.AclBindingDeleteResult;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;

/** The view behind an {@code Authorizer}. It reads the node's metadata, and writes through a broker. */
public final class AuthorizerView {
    private final Node node;

    /** The client for writes, or {@code null} before the first one. */
    private Admin admin;

    AuthorizerView(Node node) {
        this.node = node;
    }

    public Iterable<AclBinding> acls(AclBindingFilter filter) {
        return node.metadata.image().acls().acls().values().stream()
                .map(StandardAcl::toBinding)
                .filter(filter::matches)
                .toList();
    }

    public List<CompletionStage<AclCreateResult>> createAcls(
            AuthorizableRequestContext context, List<AclBinding> bindings)
            throws ExecutionException, InterruptedException {
        admin().createAcls(bindings).all().get();
        return bindings.stream().map(binding -> completed(AclCreateResult.SUCCESS)).toList();
    }

    public List<CompletionStage<AclDeleteResult>> deleteAcls(
            AuthorizableRequestContext context, List<AclBindingFilter> filters) {
        return filters.stream().map(this::deleteMatchingAcls).toList();
    }

    synchronized void close() {
        if (admin != null) {
            admin.close(Duration.ZERO);
            admin = null;
        }
    }

    private CompletionStage<AclDeleteResult> deleteMatchingAcls(AclBindingFilter filter) {
        return admin().deleteAcls(List.of(filter)).all().toCompletionStage().thenApply(deleted ->
                new AclDeleteResult(deleted.stream().map(AclBindingDeleteResult::new).toList()));
    }

    private synchronized Admin admin() {
        if (admin == null) {
            Node broker = Nodes.ofCluster(node.shared.clusterId()).stream()
                    .filter(candidate -> !candidate.isShutdown())
                    .findFirst()
                    .orElseThrow(() -> new NeedsInternals("a change of ACLs while no broker runs"));
            admin = Admin.create(broker.config.adminConfigs());
        }
        return admin;
    }

    private static <T> CompletionStage<T> completed(T value) {
        return CompletableFuture.completedFuture(value);
    }
}
