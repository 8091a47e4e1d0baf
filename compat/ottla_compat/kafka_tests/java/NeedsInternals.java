package adapter;

/**
 * Failure of a test that uses a part of a server which exists only in Kafka's JVM.
 *
 * <p>It is an {@code Error}, because the tests' retry loops would catch an exception until their timeout.
 */
public final class NeedsInternals extends Error {
    public NeedsInternals(String part) {
        super(part);
    }
}
