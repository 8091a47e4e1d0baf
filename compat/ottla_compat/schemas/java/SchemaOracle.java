import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** Reads one request per line, as JSON. Prints a line with its `result`, or with the library's `error`. */
public final class SchemaOracle {
    public static void main(String[] arguments) throws IOException {
        ObjectMapper json = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode request = json.readTree(line);
            Map<String, Object> response;
            try {
                response = Map.of("result", handle(request));
            } catch (Exception e) {
                response = Map.of("error", e.toString());
            }

            System.out.write(json.writeValueAsBytes(response));
            System.out.println();
        }
    }

    private static Object handle(JsonNode request) throws Exception {
        String schema = request.path("schema").asText();
        JsonNode references = request.path("references");

        return switch (request.path("operation").asText()) {
            case "avro" -> AvroOracle.describe(schema, references);
            case "avro-record" -> AvroOracle.record(schema, references);
            case "avro-verdict" -> AvroOracle.canRead(schema, request.path("writer").asText());
            case "descriptor" -> DescriptorOracle.describe(schema, references);
            case "protoc-output" -> DescriptorOracle.fromProtoc(schema);
            case "wire" -> WireOracle.describe(schema);
            default -> throw new AssertionError("unknown operation in " + request);
        };
    }
}
