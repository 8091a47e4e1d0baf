package io.ottla.examples.activitytracking;

import com.fasterxml.jackson.annotation.JsonValue;
import java.util.Locale;

/** The steps of the funnel, in order. */
enum Step {
    VISIT, VIEW, CART, CHECKOUT, PURCHASE;

    @JsonValue
    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT);
    }
}
