package io.ottla.examples.activitytracking;

import io.ottla.examples.activitytracking.Funnel.Totals;
import io.ottla.examples.activitytracking.Sessionizer.Session;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;

/** Simulated visitors of the last hours, and the results that plain code computes from their clicks. */
final class Visitors {
    private static final List<String> PRODUCTS = List.of("sencha", "assam", "rooibos");
    private static final long GAP_MS = Sessionizer.GAP.toMillis();

    private final Random random = new Random(25);
    private final List<List<Click>> clicksByUser = new ArrayList<>();

    Visitors(int count) {
        long start = System.currentTimeMillis() - Duration.ofHours(20).toMillis();
        for (int i = 0; i < count; i++) {
            clicksByUser.add(browse("user-" + i, start + random.nextLong(Duration.ofHours(6).toMillis())));
        }
    }

    /** Returns the clicks of one to three visits, in the order in which they are posted. */
    private List<Click> browse(String user, long time) {
        List<Click> clicks = new ArrayList<>();
        for (int visits = random.nextInt(1, 4); visits > 0; visits--) {
            String product = PRODUCTS.get(random.nextInt(PRODUCTS.size()));
            for (Step step : Step.values()) {
                boolean hasProduct = step == Step.VIEW || step == Step.CART;
                clicks.add(new Click(user, step, hasProduct ? product : null, time));
                if (random.nextDouble() > 0.68) {
                    break;
                }
                // Some pauses are exactly as long as the gap, which does not end a session.
                time += random.nextInt(10) == 0 ? GAP_MS : random.nextLong(120_000);
            }
            time += GAP_MS + (random.nextBoolean() ? 1 : random.nextLong(1, GAP_MS));
        }
        // Clicks that arrive out of order first form separate sessions, which a later click then merges.
        if (random.nextInt(4) == 0) {
            Collections.shuffle(clicks, random);
        }
        return clicks;
    }

    List<List<Click>> clicksByUser() {
        return clicksByUser;
    }

    /** Sorts each user's clicks by time, and splits them at every pause that is longer than the gap. */
    Map<String, Session> expectedSessions() {
        Map<String, Session> sessions = new HashMap<>();
        for (List<Click> posted : clicksByUser) {
            List<Click> clicks = posted.stream().sorted(Comparator.comparingLong(Click::time)).toList();
            int first = 0;
            for (int next = 1; next <= clicks.size(); next++) {
                Click last = clicks.get(next - 1);
                if (next == clicks.size() || clicks.get(next).time() - last.time() > GAP_MS) {
                    List<Step> steps = clicks.subList(first, next).stream().map(Click::step).toList();
                    String key = last.user() + "/" + clicks.get(first).time() + "-" + last.time();
                    sessions.put(key, new Session(steps.size(), Collections.max(steps)));
                    first = next;
                }
            }
        }
        return sessions;
    }

    /** Counts the clicks of each step. That is the funnel, because no visit skips or repeats a step. */
    Totals expectedTotals() {
        List<Click> clicks = clicksByUser.stream().flatMap(List::stream).toList();
        Map<Step, Long> reached = new EnumMap<>(Step.class);
        clicks.forEach(click -> reached.merge(click.step(), 1L, Long::sum));
        return new Totals(clicks.size(), reached);
    }
}
