package adapter;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.util.OptionalLong;

/** The metrics of a node at one moment, as the text of {@code /metrics}. */
record NodeMetrics(String page) {
    /** Returns the current metrics. A node that does not respond has none. */
    static NodeMetrics scrape(int httpPort) {
        URI address = URI.create("http://localhost:" + httpPort + "/metrics");
        try (var input = address.toURL().openStream()) {
            return new NodeMetrics(new String(input.readAllBytes(), UTF_8));
        } catch (IOException stopped) {
            return new NodeMetrics("");
        }
    }

    /** Returns the offset of the last metadata record that the node has applied, or -1. */
    long appliedMetadataOffset() {
        OptionalLong ofBroker = gauge("kafka_server_brokermetadatametrics_last_applied_record_offset");
        OptionalLong ofController = gauge("kafka_controller_kafkacontroller_lastappliedrecordoffset");
        return ofBroker.orElse(ofController.orElse(-1));
    }

    private OptionalLong gauge(String name) {
        return page.lines()
                .filter(line -> line.startsWith(name + " ") || line.startsWith(name + "{"))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(line.lastIndexOf(' ') + 1)))
                .findFirst();
    }
}
