import java.io.File;
import java.io.IOException;
import java.util.Map;
import org.apache.iceberg.PartitionSpec;
import org.apache.iceberg.Schema;
import org.apache.iceberg.avro.AvroSchemaUtil;
import org.apache.iceberg.hadoop.HadoopTables;

/**
 * Creates the sink's table: SCHEMA_FILE TABLE_DIR. The sink could do that, but its tasks would compete, and the
 * loser would sleep for five seconds.
 */
public final class CreateTable {
    public static void main(String[] arguments) throws IOException {
        var order = new org.apache.avro.Schema.Parser().parse(new File(arguments[0]));
        // This makes the column a `timestamptz`, as in Ottla's table.
        order.getField("placed_at").schema().addProp("adjust-to-utc", true);

        Schema columns = AvroSchemaUtil.toIceberg(order);
        PartitionSpec byDay = PartitionSpec.builderFor(columns).day("placed_at").build();
        new HadoopTables().create(columns, byDay, Map.of("write.parquet.compression-codec", "zstd"), arguments[1]);
    }
}
