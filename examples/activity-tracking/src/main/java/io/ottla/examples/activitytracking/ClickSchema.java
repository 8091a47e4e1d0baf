package io.ottla.examples.activitytracking;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;

/** The JSON Schema of a click, and the wire format that names it: a zero byte, the schema's id, and JSON. */
final class ClickSchema {
    private static final int HEADER_SIZE = 5;

    private ClickSchema() {}

    /** Registers the schema for the values of {@code topic}, and returns a serde that writes its id. */
    static Serde<Click> register(URI registry, String topic) throws IOException, InterruptedException {
        String schema;
        try (InputStream in = ClickSchema.class.getResourceAsStream("/click.schema.json")) {
            schema = new String(in.readAllBytes(), StandardCharsets.UTF_8);
        }
        var request = HttpRequest.newBuilder(registry.resolve("/subjects/" + topic + "-value/versions"))
                .header("Content-Type", "application/vnd.schemaregistry.v1+json")
                .POST(BodyPublishers.ofByteArray(Json.write(Map.of("schemaType", "JSON", "schema", schema))));
        var response = HttpClient.newHttpClient().send(request.build(), BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException("the registry refused the schema: " + response.body());
        }
        int id = Json.MAPPER.readTree(response.body()).get("id").intValue();
        System.out.println("Registered the schema of a click, with the id " + id);
        // The broker has validated every record of the topic, so a reader can skip the header.
        return Serdes.serdeFrom(
                (name, click) -> frame(id, Json.write(click)),
                (name, bytes) -> Json.read(Arrays.copyOfRange(bytes, HEADER_SIZE, bytes.length), Click.class));
    }

    private static byte[] frame(int id, byte[] json) {
        return ByteBuffer.allocate(HEADER_SIZE + json.length).put((byte) 0).putInt(id).put(json).array();
    }
}
