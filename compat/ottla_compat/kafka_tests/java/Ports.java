package adapter;

import java.net.InetSocketAddress;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The ports of the nodes, which are assigned in turn.
 *
 * <p>A node's port is unbound before the node starts, and while it is stopped. The kernel could assign an
 * ephemeral port again during that time, so these lie below its range. The JVM has a network namespace of
 * its own, in which nothing else uses them.
 */
public final class Ports {
    private static final int FIRST = 20_000;
    private static final int COUNT = 12_000;
    private static final AtomicInteger ASSIGNED = new AtomicInteger();

    private Ports() {}

    /** Returns {@code address}, with the next port in the place of port 0. */
    public static InetSocketAddress fixed(InetSocketAddress address) {
        return address.getPort() == 0 ? new InetSocketAddress(address.getAddress(), next()) : address;
    }

    static int next() {
        return FIRST + ASSIGNED.getAndIncrement() % COUNT;
    }
}
