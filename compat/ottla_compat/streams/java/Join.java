import java.time.Duration;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;

/**
 * Joins the records of topics `left` and `right`, whose values are `KEY NUMBER`, by that key. Every pair
 * is written once to topic `pairs`, as `KEY LEFT RIGHT`. The input records have no keys, so both sides are
 * repartitioned first.
 */
public final class Join {
    public static void main(String[] arguments) throws InterruptedException {
        StreamsBuilder builder = new StreamsBuilder();
        keyed(builder, "left")
            .join(keyed(builder, "right"), (left, right) -> left + " " + right,
                JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofDays(1)),
                StreamJoined.with(Serdes.String(), Serdes.String(), Serdes.String()))
            .mapValues((key, pair) -> key + " " + pair)
            .to("pairs", Produced.with(Serdes.String(), Serdes.String()));
        Program.run("join", builder, arguments);
    }

    private static KStream<String, String> keyed(StreamsBuilder builder, String topic) {
        return builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String())).map((none, value) -> {
            String[] words = value.split(" ");
            return new KeyValue<>(words[0], words[1]);
        });
    }
}
