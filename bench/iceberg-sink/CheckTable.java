import java.io.File;
import java.io.IOException;
import java.util.BitSet;
import java.util.List;
import org.apache.avro.Schema;
import org.apache.iceberg.Table;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.hadoop.HadoopTables;
import org.apache.iceberg.io.CloseableIterable;

/**
 * Reads a table with Iceberg's library, and fails unless it has each of the orders 0 to COUNT - 1 once:
 * SCHEMA_FILE TABLE_DIR COUNT. Prints, as JSON, a checksum of the orders' fields that does not depend on their order.
 */
public final class CheckTable {
    public static void main(String[] arguments) throws IOException {
        Schema schema = new Schema.Parser().parse(new File(arguments[0]));
        List<String> columns = schema.getFields().stream().map(Schema.Field::name).toList();
        Table table = new HadoopTables().load(arguments[1]);
        int count = Integer.parseInt(arguments[2]);

        var missing = new BitSet();
        missing.set(0, count);
        int checksum = 0;
        try (CloseableIterable<Record> rows = IcebergGenerics.read(table).select(columns).build()) {
            for (Record row : rows) {
                Long id = (Long) row.getField("order_id");
                if (id == null || !missing.get(id.intValue())) {
                    throw new IllegalStateException("a row is repeated, or is no order: " + row);
                }

                missing.clear(id.intValue());
                checksum += columns.stream().map(row::getField).toList().toString().hashCode();
            }
        }

        if (!missing.isEmpty()) {
            throw new IllegalStateException(missing.cardinality() + " orders are missing");
        }
        System.out.println("{\"checksum\":" + checksum + "}");
    }
}
