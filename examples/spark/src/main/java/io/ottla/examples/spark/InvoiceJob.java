package io.ottla.examples.spark;

import static org.apache.spark.sql.functions.col;
import static org.apache.spark.sql.functions.from_json;
import static org.apache.spark.sql.functions.struct;
import static org.apache.spark.sql.functions.to_json;

import java.util.Map;
import java.util.concurrent.TimeoutException;
import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.StreamingQueryException;
import org.apache.spark.sql.types.StructType;

/** A Structured Streaming job that archives orders as Parquet and publishes an invoice for each of them. */
public final class InvoiceJob {
    private static final StructType ORDER =
            StructType.fromDDL("id LONG, product STRING, quantity INT, priceCents LONG");

    private InvoiceJob() {}

    public static void main(String[] args) throws TimeoutException, StreamingQueryException {
        if (args.length != 4) {
            System.err.println("Usage: InvoiceJob HOST:PORT ORDERS_TOPIC INVOICES_TOPIC DIRECTORY");
            System.exit(2);
        }
        SparkSession spark = SparkSession.builder().appName("invoices").getOrCreate();
        archive(spark, args[0], args[1], args[3]);
        publish(spark, args[0], args[2], args[3]);
        spark.streams().awaitAnyTermination();
    }

    /**
     * Starts the query from the topic to Parquet, which is exactly once. The checkpoint fixes the offsets of
     * each micro-batch, and the files of a micro-batch become visible atomically in {@code _spark_metadata}.
     */
    private static void archive(SparkSession spark, String bootstrapServer, String topic, String directory)
            throws TimeoutException {
        Dataset<Row> records = spark.readStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", bootstrapServer)
                .option("subscribe", topic)
                // Applies to the first start only: a restart takes its offsets from the checkpoint.
                .option("startingOffsets", "earliest")
                .option("maxOffsetsPerTrigger", 10_000)
                .load();
        records.select(from_json(col("value").cast("string"), ORDER, Map.of("mode", "FAILFAST")).as("order"))
                .select("order.*")
                .writeStream()
                .queryName("archive")
                .format("parquet")
                .option("checkpointLocation", directory + "/checkpoints/archive")
                .start(directory + "/orders");
    }

    /**
     * Starts the query from Parquet to the topic, which is at least once. Spark's Kafka sink does not use
     * transactions, so an interrupted micro-batch is written again. An invoice is keyed by its order and
     * depends on nothing else, so a duplicate has the same key and value, and an upsert absorbs it.
     */
    private static void publish(SparkSession spark, String bootstrapServer, String topic, String directory)
            throws TimeoutException {
        Dataset<Row> orders = spark.readStream()
                .schema(ORDER)
                .option("maxFilesPerTrigger", 3)
                .parquet(directory + "/orders");
        orders.withColumn("totalCents", col("quantity").multiply(col("priceCents")))
                .select(col("id").cast("string").as("key"),
                        to_json(struct("product", "totalCents")).as("value"))
                .writeStream()
                .queryName("publish")
                .format("kafka")
                .option("kafka.bootstrap.servers", bootstrapServer)
                .option("topic", topic)
                .option("checkpointLocation", directory + "/checkpoints/publish")
                .start();
    }
}
