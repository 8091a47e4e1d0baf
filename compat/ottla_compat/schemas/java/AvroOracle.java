import com.fasterxml.jackson.databind.JsonNode;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.NameValidator;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** Apache Avro's parser, printer, encoder and compatibility check. */
final class AvroOracle {
    /** Depth from which collections are empty and unions take their first branch, which ends a recursion. */
    private static final int DEPTH_MAX = 5;

    /** A schema, the top type of each of its `references`, and all named types that those define. */
    private record Parsed(Schema schema, List<Schema> references, List<Schema> imported) {}

    /**
     * Returns three prints. `text` only names the types of the references, and `resolved` defines them.
     * `repeating` names only their top types, and defines the nested ones again, like Confluent's client.
     */
    @SuppressWarnings("deprecation")
    static Map<String, String> describe(String text, JsonNode references) {
        Parsed parsed = parse(text, references);
        return Map.of(
                "text", parsed.schema.toString(parsed.imported, false),
                "repeating", parsed.schema.toString(parsed.references, false),
                "resolved", parsed.schema.toString());
    }

    /** Returns a payload of the schema, in which each string is "text". */
    static byte[] record(String text, JsonNode references) throws IOException {
        ByteArrayOutputStream payload = new ByteArrayOutputStream();
        Encoder encoder = EncoderFactory.get().directBinaryEncoder(payload, null);
        write(parse(text, references).schema, encoder, new Random(text.hashCode()), 0);
        return payload.toByteArray();
    }

    static boolean canRead(String readerText, String writerText) {
        Schema reader = new Schema.Parser().parse(readerText);
        Schema writer = new Schema.Parser().parse(writerText);
        try {
            var verdict = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType();
            return verdict == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
        } catch (RuntimeException e) {
            // The aliases of a field match several of the writer's.
            return false;
        }
    }

    /** Parses by the registry's rules for new input: names are checked, and defaults are not. */
    private static Parsed parse(String text, JsonNode references) {
        Schema.Parser parser = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(false);
        List<Schema> known = new ArrayList<>();
        references.forEach(reference -> known.add(parser.parse(reference.asText())));

        List<Schema> imported = List.copyOf(parser.getTypes().values());
        return new Parsed(parser.parse(text), known, imported);
    }

    private static void write(Schema schema, Encoder out, Random random, int depth) throws IOException {
        int itemCount = depth < DEPTH_MAX ? random.nextInt(3) : 0;

        switch (schema.getType()) {
            case NULL -> out.writeNull();
            case BOOLEAN -> out.writeBoolean(random.nextBoolean());
            case INT -> out.writeInt(random.nextInt());
            case LONG -> out.writeLong(random.nextLong());
            case FLOAT -> out.writeFloat(random.nextFloat());
            case DOUBLE -> out.writeDouble(random.nextDouble());
            case STRING -> out.writeString("text");
            case BYTES -> out.writeBytes(new byte[] {1, -1});
            case FIXED -> out.writeFixed(new byte[schema.getFixedSize()]);
            case ENUM -> out.writeEnum(random.nextInt(schema.getEnumSymbols().size()));
            case UNION -> {
                int branch = depth < DEPTH_MAX ? random.nextInt(schema.getTypes().size()) : 0;
                out.writeIndex(branch);
                write(schema.getTypes().get(branch), out, random, depth + 1);
            }
            case RECORD -> {
                for (Schema.Field field : schema.getFields()) {
                    write(field.schema(), out, random, depth + 1);
                }
            }
            case ARRAY -> {
                out.writeArrayStart();
                out.setItemCount(itemCount);
                for (int index = 0; index < itemCount; index++) {
                    out.startItem();
                    write(schema.getElementType(), out, random, depth + 1);
                }
                out.writeArrayEnd();
            }
            case MAP -> {
                out.writeMapStart();
                out.setItemCount(itemCount);
                for (int index = 0; index < itemCount; index++) {
                    out.startItem();
                    out.writeString("key" + index);
                    write(schema.getValueType(), out, random, depth + 1);
                }
                out.writeMapEnd();
            }
        }
    }
}
