package io.ottla.examples.streamprocessing;

import io.ottla.examples.streamprocessing.PaymentJoin.Order;
import io.ottla.examples.streamprocessing.PaymentJoin.PaidOrder;
import io.ottla.examples.streamprocessing.PaymentJoin.Payment;
import io.ottla.examples.streamprocessing.PaymentJoin.Revenue;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;

/** The generated input, and the results expected for it, computed without Kafka. */
final class Input {
    /** An `Order` or a `Payment`, with its event time in milliseconds since the epoch. */
    record Event(String orderId, long timestamp, Object value) {}

    private static final List<String> PRODUCTS = List.of("chair", "desk", "lamp", "rug", "shelf");
    private static final List<String> METHODS = List.of("card", "transfer", "wallet");
    private static final long WINDOW_MS = PaymentJoin.PAYMENT_WINDOW.toMillis();

    /** Event time that the orders cover. It is less than the grace period, so no event is dropped as late. */
    private static final long SPAN_MS = Duration.ofHours(3).toMillis();

    private Input() {}

    /** Returns orders and their payments, sorted by event time. */
    static List<Event> generate(int orders) {
        Random random = new Random(1);
        long start = System.currentTimeMillis() - SPAN_MS - 2 * WINDOW_MS;
        List<Event> events = new ArrayList<>();
        for (int i = 0; i < orders; i++) {
            String id = "order-" + i;
            long time = start + SPAN_MS * i / orders;
            String product = PRODUCTS.get(random.nextInt(PRODUCTS.size()));
            events.add(new Event(id, time, new Order(product, 1_000 + random.nextInt(20_000))));
            if (random.nextInt(10) == 0) {
                continue; // Never paid.
            }
            long delay = switch (random.nextInt(20)) {
                case 0 -> WINDOW_MS; // The last millisecond of the window.
                case 1 -> WINDOW_MS + 1;
                case 2 -> WINDOW_MS + 1 + random.nextLong(WINDOW_MS);
                default -> 1 + random.nextLong(WINDOW_MS);
            };
            events.add(new Event(id, time + delay, new Payment(METHODS.get(random.nextInt(METHODS.size())))));
        }
        events.sort(Comparator.comparingLong(Event::timestamp));
        return events;
    }

    /** Returns the orders that were paid within the window, by order id. */
    static Map<String, PaidOrder> paidOrders(List<Event> events) {
        Map<String, Event> orders = new HashMap<>();
        Map<String, PaidOrder> paid = new HashMap<>();
        for (Event event : events) {
            if (event.value() instanceof Payment payment) {
                Event placed = orders.get(event.orderId());
                if (event.timestamp() - placed.timestamp() <= WINDOW_MS) {
                    Order order = (Order) placed.value();
                    PaidOrder joined = new PaidOrder(order.product(), order.cents(), payment.method());
                    paid.put(event.orderId(), joined);
                }
            } else {
                orders.put(event.orderId(), event);
            }
        }
        return paid;
    }

    /** Returns the revenue by product. */
    static Map<String, Revenue> revenue(Collection<PaidOrder> orders) {
        Map<String, Revenue> revenue = new TreeMap<>();
        for (PaidOrder order : orders) {
            revenue.merge(order.product(), new Revenue(1, order.cents()),
                    (a, b) -> new Revenue(a.orders() + b.orders(), a.cents() + b.cents()));
        }
        return revenue;
    }
}
