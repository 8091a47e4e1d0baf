package adapter;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;
import kafka.server.QuorumTestHarness;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ReflectiveInvocationContext;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestDescriptor;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Lists the tests that use a cluster: {@code Catalog OUTPUT JAR...} writes them as JSON.
 *
 * <p>A method is one test for each of its parameters and cluster configurations. JUnit knows those only when
 * it executes the method, so this program executes everything, and {@link DryRun} skips each test.
 */
public final class Catalog implements TestExecutionListener {
    /** A test of {@code jar}. {@code id} is JUnit's unique id. */
    public record Test(String name, String id, String jar) {}

    private static final String DRY_RUN = "dry run";

    /** The classes with which a test starts a cluster without a harness. */
    private static final Pattern CLUSTER_CLASSES = Pattern.compile("KafkaClusterTestKit|clusters/Embedded");

    private final List<Test> tests = new ArrayList<>();
    private final List<Throwable> failures = new ArrayList<>();
    private String jar;

    public static void main(String[] arguments) throws IOException {
        var catalog = new Catalog();
        for (String jar : Arrays.copyOfRange(arguments, 1, arguments.length)) {
            catalog.add(Path.of(jar));
        }

        catalog.failures.forEach(Throwable::printStackTrace);
        new ObjectMapper().writeValue(new File(arguments[0]), catalog.tests);
        Runtime.getRuntime().halt(catalog.failures.isEmpty() ? 0 : 1);
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        // Another reason means that Kafka has disabled the test.
        if (reason.equals(DRY_RUN)) {
            tests.add(new Test(nameOf(test), test.getUniqueId(), jar));
        }
    }

    @Override
    public void executionFinished(TestIdentifier container, TestExecutionResult result) {
        result.getThrowable().ifPresent(failures::add);
    }

    private void add(Path path) {
        jar = path.getFileName().toString();
        PostDiscoveryFilter filter = descriptor -> FilterResult.includedIf(usesCluster(descriptor));
        var request = Worker.request()
                .selectors(DiscoverySelectors.selectClasspathRoots(Set.of(path)))
                .filters(filter)
                .build();
        LauncherFactory.create().execute(request, this);
    }

    /** Returns {@code Class.method}, with the number of the invocation if the method can have several. */
    private static String nameOf(TestIdentifier test) {
        var source = (MethodSource) test.getSource().orElseThrow();
        String type = source.getClassName().substring(source.getClassName().lastIndexOf('.') + 1);
        String last = test.getUniqueIdObject().getLastSegment().getValue();
        return type + "." + source.getMethodName() + (last.startsWith("#") ? last : "");
    }

    private static boolean usesCluster(TestDescriptor descriptor) {
        if (!(descriptor.getSource().orElse(null) instanceof MethodSource source)) {
            return true;
        }

        boolean hasClusterAnnotation = Arrays.stream(source.getJavaMethod().getAnnotations())
                .anyMatch(annotation -> annotation.annotationType().getSimpleName().startsWith("Cluster"));
        return hasClusterAnnotation
                || QuorumTestHarness.class.isAssignableFrom(source.getJavaClass())
                || namesClusterClass(source.getJavaMethod().getDeclaringClass());
    }

    private static boolean namesClusterClass(Class<?> type) {
        try (var input = type.getResourceAsStream("/" + type.getName().replace('.', '/') + ".class")) {
            return CLUSTER_CLASSES.matcher(new String(input.readAllBytes(), ISO_8859_1)).find();
        } catch (IOException failed) {
            throw new IllegalStateException(failed);
        }
    }

    /** The JUnit extension that skips each test, and the setup of its class. */
    public static final class DryRun implements ExecutionCondition, InvocationInterceptor {
        @Override
        public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
            // A method with several invocations is a container, and has no test instance.
            if (context.getTestMethod().isPresent() && context.getTestInstance().isPresent()) {
                return ConditionEvaluationResult.disabled(DRY_RUN);
            }
            return ConditionEvaluationResult.enabled("a container");
        }

        @Override
        public void interceptBeforeAllMethod(
                Invocation<Void> setup,
                ReflectiveInvocationContext<Method> method,
                ExtensionContext context) {
            setup.skip();
        }

        @Override
        public void interceptAfterAllMethod(
                Invocation<Void> cleanup,
                ReflectiveInvocationContext<Method> method,
                ExtensionContext context) {
            cleanup.skip();
        }
    }
}
