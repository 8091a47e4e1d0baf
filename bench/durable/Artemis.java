import jakarta.jms.BytesMessage;
import jakarta.jms.Connection;
import jakarta.jms.DeliveryMode;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import java.io.File;
import java.io.RandomAccessFile;
import org.apache.activemq.artemis.api.core.QueueConfiguration;
import org.apache.activemq.artemis.api.core.RoutingType;
import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.jms.client.ActiveMQConnectionFactory;

/** An Artemis broker whose journal is synced, and producers of persistent messages that wait for each of them. */
public final class Artemis {
  public static void main(String[] arguments) throws Exception {
    if (arguments[0].equals("serve")) {
      serve(new File(arguments[1]), arguments[2]);
    } else {
      String address = "tcp://" + arguments[1] + "?blockOnDurableSend=true&confirmationWindowSize=-1";
      Senders.run(() -> sender(address));
    }
  }

  /** Configured as by `artemis create`: the native journal if available, otherwise NIO. Both are synced. */
  static void serve(File dir, String port) throws Exception {
    ConfigurationImpl configuration = new ConfigurationImpl();
    configuration.setPersistenceEnabled(true).setSecurityEnabled(false);
    configuration.setJournalDirectory(new File(dir, "journal").getPath());
    configuration.setBindingsDirectory(new File(dir, "bindings").getPath());
    configuration.setLargeMessagesDirectory(new File(dir, "large").getPath());
    configuration.setPagingDirectory(new File(dir, "paging").getPath());
    boolean isNative = org.apache.activemq.artemis.core.io.aio.AIOSequentialFileFactory.isSupported();
    configuration.setJournalType(isNative ? JournalType.ASYNCIO : JournalType.NIO);
    configuration.setJournalSyncNonTransactional(true).setJournalSyncTransactional(true).setJournalDatasync(true);
    configuration.setJournalFileSize(10 << 20).setJournalMinFiles(2).setJournalPoolFiles(10);
    int timeout = nanosOfSyncedWrite(dir);
    configuration.setJournalBufferTimeout_AIO(timeout).setJournalBufferTimeout_NIO(timeout);
    // By default it blocks producers once less than a tenth of the disk is available.
    configuration.setMaxDiskUsage(-1);
    configuration.addAcceptorConfiguration("tcp", "tcp://127.0.0.1:" + port);
    for (String name : new String[] {"durable", "due", "ordered", "unordered"}) {
      configuration.addQueueConfiguration(
          QueueConfiguration.of(name).setRoutingType(RoutingType.ANYCAST).setDurable(true));
    }
    new EmbeddedActiveMQ().setConfiguration(configuration).start();
    System.out.println("ready " + (isNative ? "libaio" : "NIO") + ", with a buffer timeout of " + timeout + " ns");
    Thread.currentThread().join();
  }

  /** Returns the journal buffer timeout: the duration of a synced write, measured as `artemis create` does. */
  private static int nanosOfSyncedWrite(File dir) throws Exception {
    int writes = 250;
    long best = Long.MAX_VALUE;
    dir.mkdirs();
    try (RandomAccessFile file = new RandomAccessFile(new File(dir, "trial"), "rw")) {
      for (int round = 0; round < 5; round++) {
        file.seek(0);
        long began = System.nanoTime();
        for (int at = 0; at < writes; at++) {
          file.write(new byte[4096]);
          file.getChannel().force(false);
        }
        best = Math.min(best, (System.nanoTime() - began) / writes);
      }
    }
    return (int) best;
  }

  static Senders.Sender sender(String address) throws Exception {
    Connection connection = new ActiveMQConnectionFactory(address).createConnection();
    Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
    MessageProducer producer = session.createProducer(session.createQueue("durable"));
    producer.setDeliveryMode(DeliveryMode.PERSISTENT);
    producer.setDisableMessageID(true);
    return bytes -> {
      BytesMessage message = session.createBytesMessage();
      message.writeBytes(bytes);
      producer.send(message);
    };
  }
}
