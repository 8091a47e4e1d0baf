package io.ottla.examples.hadoop;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.JobContext;
import org.apache.hadoop.mapreduce.OutputCommitter;
import org.apache.hadoop.mapreduce.OutputFormat;
import org.apache.hadoop.mapreduce.RecordWriter;
import org.apache.hadoop.mapreduce.TaskAttemptContext;
import org.apache.hadoop.mapreduce.lib.output.NullOutputFormat;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An output format that writes each key and value to a topic as text.
 *
 * <p>A retried task writes its records again, so use it for results with one value per key.
 */
public final class KafkaOutputFormat<K, V> extends OutputFormat<K, V> {
    private static final String BOOTSTRAP_SERVERS = "kafka.output.bootstrap.servers";
    private static final String TOPIC = "kafka.output.topic";

    /** Makes {@code topic} the output of {@code job}. */
    public static void configure(Job job, String bootstrapServers, String topic) {
        job.setOutputFormatClass(KafkaOutputFormat.class);
        // A speculative attempt would only write duplicates.
        job.setReduceSpeculativeExecution(false);
        job.getConfiguration().set(BOOTSTRAP_SERVERS, bootstrapServers);
        job.getConfiguration().set(TOPIC, topic);
    }

    @Override
    public void checkOutputSpecs(JobContext job) throws IOException {
        if (job.getConfiguration().get(TOPIC) == null) {
            throw new IOException("the job has no output topic; call KafkaOutputFormat.configure");
        }
    }

    /** Returns a committer that does nothing: a record is visible as soon as it is written. */
    @Override
    public OutputCommitter getOutputCommitter(TaskAttemptContext task) {
        return new NullOutputFormat<K, V>().getOutputCommitter(task);
    }

    @Override
    public RecordWriter<K, V> getRecordWriter(TaskAttemptContext task) {
        String topic = task.getConfiguration().get(TOPIC);
        Map<String, Object> config =
                Map.of("bootstrap.servers", task.getConfiguration().get(BOOTSTRAP_SERVERS));
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        var firstError = new AtomicReference<Exception>();
        return new RecordWriter<>() {
            @Override
            public void write(K key, V value) throws IOException {
                producer.send(new ProducerRecord<>(topic, key.toString(), value.toString()),
                        (metadata, error) -> firstError.compareAndSet(null, error));
                throwIfFailed();
            }

            /** Waits for the records in flight, so that the task succeeds only if all are acknowledged. */
            @Override
            public void close(TaskAttemptContext context) throws IOException {
                producer.close();
                throwIfFailed();
            }

            private void throwIfFailed() throws IOException {
                if (firstError.get() != null) {
                    throw new IOException("cannot write to topic " + topic, firstError.get());
                }
            }
        };
    }
}
