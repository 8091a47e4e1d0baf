import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.GlobalKTable;

/**
 * Counts the values of topic `lines` into topic `counts`, with labels from the global table `labels`. It has
 * every kind of node, and default configs. It writes its topology description to STATE_DIR.txt.
 */
public final class Enrich {
    public static void main(String[] arguments) throws Exception {
        StreamsBuilder builder = new StreamsBuilder();
        GlobalKTable<String, String> labels = builder.globalTable("labels");
        builder.<String, String>stream("lines")
            .groupBy((key, line) -> line)
            .count()
            .toStream()
            .leftJoin(labels, (line, count) -> line, (count, label) -> label + " " + count)
            .to("counts");
        Topology topology = builder.build();
        Files.writeString(Path.of(arguments[1] + ".txt"), topology.describe().toString());

        Properties config = new Properties();
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, "enrich");
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments[0]);
        config.put(StreamsConfig.STATE_DIR_CONFIG, arguments[1]);
        config.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, arguments[2]);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        // Without the cache, a count is emitted at once instead of at the next commit.
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        new KafkaStreams(topology, config).start();
    }
}
