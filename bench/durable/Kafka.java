import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Producers that wait for each record: Kafka's Java client with acks=all. */
public final class Kafka {
  public static void main(String[] arguments) throws Exception {
    Properties properties = new Properties();
    properties.put("bootstrap.servers", arguments[0]);
    properties.put("acks", "all");
    properties.put("linger.ms", "0");
    properties.put("key.serializer", ByteArraySerializer.class.getName());
    properties.put("value.serializer", ByteArraySerializer.class.getName());
    String topic = arguments[1];
    Senders.run(() -> {
      KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(properties);
      return message -> producer.send(new ProducerRecord<>(topic, message)).get();
    });
  }
}
