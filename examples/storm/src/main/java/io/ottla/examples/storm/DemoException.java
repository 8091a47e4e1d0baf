package io.ottla.examples.storm;

/** A failure of the demo that is reported by its message alone, without a stack trace. */
final class DemoException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    DemoException(String format, Object... arguments) {
        super(format.formatted(arguments));
    }
}
