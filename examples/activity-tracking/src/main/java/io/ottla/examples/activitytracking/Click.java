package io.ottla.examples.activitytracking;

import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;

/** One action of a user. {@code product} may be null; {@code time} is in milliseconds since the epoch. */
@JsonInclude(JsonInclude.Include.NON_NULL)
record Click(String user, Step step, String product, long time) {
    /** Maximum age of a click, for clients that were offline and upload their clicks later. */
    static final Duration MAX_AGE = Duration.ofHours(24);
    /** Maximum clock skew. A click far in the future would close the sessions of its whole partition. */
    static final Duration MAX_SKEW = Duration.ofMinutes(1);

    private static final List<String> FIELDS = List.of("user", "step", "product", "time");
    private static final Pattern ID = Pattern.compile("[A-Za-z0-9_-]{1,64}");

    /**
     * Parses an untrusted request body. A click without a time gets {@code now}.
     *
     * @throws IllegalArgumentException if the body is invalid, with a message for the client
     */
    static Click parse(byte[] body, long now) {
        JsonNode json;
        try {
            json = Json.MAPPER.readTree(body);
        } catch (IOException e) {
            throw new IllegalArgumentException("the body must be valid JSON", e);
        }
        require(json.isObject(), "the body must be a JSON object");
        json.fieldNames().forEachRemaining(name -> require(FIELDS.contains(name), "use only " + FIELDS));

        Step step = Arrays.stream(Step.values())
                .filter(candidate -> candidate.toString().equals(json.path("step").textValue()))
                .findAny()
                .orElse(null);
        require(step != null, "step must be one of " + Arrays.toString(Step.values()));

        long time = now;
        if (json.has("time")) {
            require(json.get("time").isLong(), "time must be in milliseconds since the epoch");
            time = json.get("time").longValue();
            require(time >= now - MAX_AGE.toMillis(), "time must be within " + MAX_AGE.toHours() + " hours");
            require(time <= now + MAX_SKEW.toMillis(), "time must not be in the future");
        }
        return new Click(id(json, "user"), step, json.has("product") ? id(json, "product") : null, time);
    }

    private static String id(JsonNode json, String field) {
        String id = json.path(field).textValue();
        require(id != null && ID.matcher(id).matches(), field + " must be a string that matches " + ID);
        return id;
    }

    private static void require(boolean condition, String message) {
        if (!condition) {
            throw new IllegalArgumentException(message);
        }
    }
}
