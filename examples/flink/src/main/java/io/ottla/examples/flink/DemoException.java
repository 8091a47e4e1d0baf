package io.ottla.examples.flink;

/** A failed check or timeout of the demo, reported as a message without a stack trace. */
final class DemoException extends RuntimeException {
    private static final long serialVersionUID = 1;

    DemoException(String format, Object... arguments) {
        super(format.formatted(arguments));
    }
}
