package io.ottla.examples.messaging;

import java.util.List;
import java.util.stream.IntStream;

/** A generated message. `failures` is the number of its webhook requests that fail with status 503. */
record Message(String key, String value, Kind kind, int failures) {
    /** The class of a message, which determines its expected outcome. */
    enum Kind {
        NORMAL("succeeds at once", null),
        DELAYED("is sent with a delay", null),
        TRANSIENT("fails once or twice", null),
        POISON("is malformed", DeadLetter.REJECTED),
        EXHAUSTED("always fails", DeadLetter.EXHAUSTED);

        final String description;

        /** The reason in the expected dead letter, or `null` if the message must be delivered. */
        final String deadLetterReason;

        Kind(String description, String deadLetterReason) {
            this.description = description;
            this.deadLetterReason = deadLetterReason;
        }
    }

    static List<Message> generate(int count) {
        return IntStream.range(0, count).mapToObj(Message::order).toList();
    }

    private static Message order(int id) {
        String key = "customer-" + id % 23;
        String value = "{\"order\":" + id + ",\"cents\":" + (500 + id * 37 % 9_000) + "}";
        if (id % 25 == 7) {
            return new Message(key, value.substring(0, value.indexOf(',')), Kind.POISON, 0);
        }
        if (id % 50 == 19) {
            return new Message(key, value, Kind.EXHAUSTED, Integer.MAX_VALUE);
        }
        if (id % 10 == 3) {
            return new Message(key, value, Kind.TRANSIENT, 1 + id / 10 % 2);
        }
        return new Message(key, value, id % 20 == 10 ? Kind.DELAYED : Kind.NORMAL, 0);
    }
}
