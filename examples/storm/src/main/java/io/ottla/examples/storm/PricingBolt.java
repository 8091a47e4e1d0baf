package io.ottla.examples.storm;

import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import org.apache.storm.topology.BasicOutputCollector;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.base.BaseBasicBolt;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.Values;

/**
 * A bolt that splits an order {@code PRODUCT:QUANTITY:UNIT_CENTS,...} into lines {@code PRODUCT:CENTS}.
 *
 * <p>The key and the value of each output depend only on the order, so a replay overwrites a line with
 * itself. {@link BaseBasicBolt} anchors each output to the order, and acknowledges the order.
 */
public final class PricingBolt extends BaseBasicBolt {
    /** The stream of invoice lines, keyed by {@code ORDER_ID/LINE_NUMBER}. */
    static final String LINES = "lines";
    /** The stream of malformed orders, keyed by {@code PARTITION@OFFSET} because the ID may be missing. */
    static final String REJECTED = "rejected";

    private static final long serialVersionUID = 1L;
    private static final Pattern ITEM = Pattern.compile("[\\w-]+:\\d{1,6}:\\d{1,9}");
    private static final int BULK_QUANTITY = 10;
    private static final int BULK_DISCOUNT_PERCENT = 10;

    @Override
    public void execute(Tuple order, BasicOutputCollector collector) {
        String id = order.getStringByField("key");
        String value = Objects.requireNonNullElse(order.getStringByField("value"), "");
        List<String> items = Arrays.asList(value.split(",", -1));
        if (id == null || !items.stream().allMatch(ITEM.asMatchPredicate())) {
            // Failing the tuple would replay it forever, and block the partition's committed offset.
            String position = order.getIntegerByField("partition") + "@" + order.getLongByField("offset");
            collector.emit(REJECTED, new Values(position, value));
            return;
        }
        for (int i = 0; i < items.size(); i++) {
            String[] fields = items.get(i).split(":");
            long cents = price(Long.parseLong(fields[1]), Long.parseLong(fields[2]));
            collector.emit(LINES, new Values(id + "/" + (i + 1), fields[0] + ":" + cents));
        }
    }

    /** Returns the price of a line in cents, rounded down. */
    private static long price(long quantity, long unitCents) {
        long cents = quantity * unitCents;
        return quantity >= BULK_QUANTITY ? cents * (100 - BULK_DISCOUNT_PERCENT) / 100 : cents;
    }

    @Override
    public void declareOutputFields(OutputFieldsDeclarer declarer) {
        declarer.declareStream(LINES, new Fields("key", "value"));
        declarer.declareStream(REJECTED, new Fields("key", "value"));
    }
}
