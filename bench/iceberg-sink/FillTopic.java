import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.UUID;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DatumWriter;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces the orders 0 to COUNT - 1, which are the same in every run: SCHEMA_FILE HOST:PORT TOPIC SCHEMA_ID COUNT. */
public final class FillTopic {
    private static final long FIRST_TIMESTAMP_MS = Instant.parse("2026-01-01T00:00:00Z").toEpochMilli();
    private static final long TIME_SPAN_MS = Duration.ofDays(3).toMillis();
    private static final List<String> CITIES = List.of("Rotterdam", "Memphis", "Singapore", "Santos", "Durban");
    private static final List<String> STREETS = List.of("Harbor Road", "Station Street", "Mill Lane", "Park Avenue");

    public static void main(String[] arguments) throws IOException {
        Schema schema = new Schema.Parser().parse(new File(arguments[0]));
        Map<String, Object> configs = Map.of(
            "bootstrap.servers", arguments[1], "compression.type", "lz4", "batch.size", 65_536, "linger.ms", 100);
        String topic = arguments[2];
        int schemaId = Integer.parseInt(arguments[3]);
        long count = Long.parseLong(arguments[4]);

        var random = new SplittableRandom(1);
        var writer = new GenericDatumWriter<GenericRecord>(schema);
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new ByteArraySerializer())) {
            for (long id = 0; id < count; id++) {
                // Ottla partitions by the record's timestamp, and the sink by `placed_at`.
                long timestampMs = FIRST_TIMESTAMP_MS + TIME_SPAN_MS * id / count;
                GenericRecord order = randomOrder(schema, id, timestampMs, random);

                String key = order.get("customer_id").toString();
                byte[] value = serialize(writer, schemaId, order);
                producer.send(new ProducerRecord<>(topic, null, timestampMs, key, value), FillTopic::haltOnError);
            }
        }
    }

    private static GenericRecord randomOrder(Schema schema, long id, long timestampMs, SplittableRandom random) {
        GenericRecord address = new GenericData.Record(schema.getField("address").schema());
        address.put("street", random.nextInt(1, 500) + " " + pick(STREETS, random));
        address.put("city", pick(CITIES, random));
        address.put("postal_code", Integer.toString(random.nextInt(10_000, 20_000)));

        Schema statuses = schema.getField("status").schema();
        GenericRecord order = new GenericData.Record(schema);
        order.put("order_id", id);
        order.put("placed_at", timestampMs);
        order.put("customer_id", random.nextLong(1_000_000));
        order.put("session_id", new UUID(random.nextLong(), random.nextLong()).toString());
        order.put("status", new GenericData.EnumSymbol(statuses, pick(statuses.getEnumSymbols(), random)));
        order.put("item", "catalog/items/" + random.nextInt(10_000));
        order.put("quantity", random.nextInt(1, 6));
        order.put("unit_price", random.nextInt(20_000) / 100.0);
        order.put("coupon", random.nextInt(10) == 0 ? "WINTER-" + random.nextInt(50) : null);
        order.put("address", address);
        return order;
    }

    private static String pick(List<String> choices, SplittableRandom random) {
        return choices.get(random.nextInt(choices.size()));
    }

    /** Returns the order in Confluent's framing: a zero, the schema's id, and the Avro data. */
    private static byte[] serialize(DatumWriter<GenericRecord> writer, int schemaId, GenericRecord order)
            throws IOException {
        var bytes = new ByteArrayOutputStream(256);
        var output = new DataOutputStream(bytes);
        output.writeByte(0);
        output.writeInt(schemaId);
        writer.write(order, EncoderFactory.get().directBinaryEncoder(output, null));
        return bytes.toByteArray();
    }

    private static void haltOnError(RecordMetadata metadata, Exception error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
