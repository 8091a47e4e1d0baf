import jakarta.jms.BytesMessage;
import jakarta.jms.Connection;
import jakarta.jms.ConnectionFactory;
import jakarta.jms.JMSException;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.util.function.Consumer;
import org.apache.activemq.artemis.jms.client.ActiveMQConnectionFactory;

/** The suite `queues` on Artemis: scheduled messages and message groups, sent in transactions for batching. */
public final class ArtemisQueues extends Queues {
  private final ConnectionFactory factory;
  private final Session session;
  private final MessageProducer producer;

  private ArtemisQueues(String address) throws JMSException {
    // Without the cache, each send would first ask the broker whether its queue exists.
    factory = new ActiveMQConnectionFactory("tcp://" + address + "?cacheDestinations=true");
    session = factory.createConnection().createSession(true, Session.SESSION_TRANSACTED);
    producer = session.createProducer(null);
    producer.setDisableMessageID(true);
  }

  public static void main(String[] arguments) throws Exception {
    new ArtemisQueues(arguments[0]).run();
  }

  private BytesMessage message(byte[] bytes) throws JMSException {
    BytesMessage message = session.createBytesMessage();
    message.writeBytes(bytes);
    return message;
  }

  @Override
  void sendDelayed(byte[] bytes, long dueMs) throws JMSException {
    BytesMessage message = message(bytes);
    message.setLongProperty("_AMQ_SCHED_DELIVERY", dueMs);
    producer.send(session.createQueue("due"), message);
  }

  @Override
  void send(String queue, String key, byte[] bytes) throws JMSException {
    BytesMessage message = message(bytes);
    message.setStringProperty(queue.equals("ordered") ? "JMSXGroupID" : "key", key);
    producer.send(session.createQueue(queue), message);
  }

  @Override
  void flush() throws JMSException {
    session.commit();
  }

  @Override
  void consume(String queue, Consumer<byte[]> handler) throws JMSException {
    Connection connection = factory.createConnection();
    Session own = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
    var consumer = own.createConsumer(own.createQueue(queue));
    connection.start();
    // Listeners would share the client's thread pool, which has fewer threads than there are workers.
    new Thread(() -> {
      try {
        while (true) {
          handler.accept(consumer.receive().getBody(byte[].class));
        }
      } catch (JMSException error) {
        // The broker has stopped.
      }
    }).start();
  }
}
