package adapter;

import java.time.Duration;
import java.time.Instant;
import java.util.function.BooleanSupplier;

/** The adapter's own waits. A wait ends with its condition, so the timeout can suit a very busy machine. */
final class Await {
    static final Duration TIMEOUT = Duration.ofSeconds(120);

    private static final long POLL_INTERVAL_MS = 20;

    private Await() {}

    /** Returns as soon as {@code condition} holds, and fails the test after {@link #TIMEOUT}. */
    static void until(String description, BooleanSupplier condition) throws InterruptedException {
        Instant deadline = Instant.now().plus(TIMEOUT);
        while (!condition.getAsBoolean()) {
            if (Instant.now().isAfter(deadline)) {
                throw new AssertionError("timed out waiting until " + description);
            }
            Thread.sleep(POLL_INTERVAL_MS);
        }
    }
}
