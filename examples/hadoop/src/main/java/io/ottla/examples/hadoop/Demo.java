package io.ottla.examples.hadoop;

import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.client.HdfsDataInputStream;
import org.apache.hadoop.io.LongWritable;
import org.apache.hadoop.io.SequenceFile;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.util.ToolRunner;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;

/** The demo driver: starts HDFS, feeds and kills the loader, runs the job, and checks both results. */
public final class Demo {
    private static final String USAGE =
            "Usage: java -jar hadoop.jar [--bootstrap-server HOST:PORT]  (default: localhost:9092)";
    private static final List<String> PAGES = List.of("/", "/cart", "/checkout", "/products", "/search");
    private static final int PARTITIONS = 3;
    private static final int RECORDS_PER_FILE = 5_000;
    /** Two and a half files per partition, so that the loader is left with half-written files. */
    private static final int RECORDS_BEFORE_KILL = PARTITIONS * RECORDS_PER_FILE * 5 / 2;
    private static final int RECORDS_AFTER_KILL = 22_500;

    private final String bootstrapServer;
    private final Topics topics;
    private final String suffix = Long.toString(System.currentTimeMillis(), 36);
    private final String input = "access-log-" + suffix;
    private final String output = "page-traffic-" + suffix;
    private final Path directory = new Path("/topics", input);
    private final Random random = new Random(25);

    /** Each generated line, by the partition and offset that the producer received for it. */
    private final Map<String, List<String>> expectedLines = new HashMap<>();
    private final Map<String, Long> expectedBytes = new TreeMap<>();

    private Demo(String bootstrapServer, Topics topics) {
        this.bootstrapServer = bootstrapServer;
        this.topics = topics;
    }

    public static void main(String[] args) throws IOException {
        String bootstrapServer = "localhost:9092";
        if (args.length == 2 && args[0].equals("--bootstrap-server")) {
            bootstrapServer = args[1];
        } else if (List.of(args).contains("--help")) {
            System.out.println(USAGE);
            return;
        } else if (args.length != 0) {
            System.err.println(USAGE);
            System.exit(2);
        }

        // The libraries log to standard error, which goes to a file from here on.
        PrintStream terminal = System.err;
        System.setErr(new PrintStream(new FileOutputStream("demo.log"), true));
        System.setProperty("log4j.configuration", "demo-log4j.properties");
        try (Topics topics = new Topics(bootstrapServer)) {
            new Demo(bootstrapServer, topics).run();
        } catch (Exception | LinkageError e) {
            e.printStackTrace();
            String message = e instanceof DemoException ? e.getMessage() : e + "; see demo.log";
            terminal.println("Error: " + message);
            System.exit(1);
        }
        System.exit(0);
    }

    private void run() throws Exception {
        topics.create(input, PARTITIONS, "delete");
        topics.create(output, 1, "compact");
        Configuration conf = new Configuration();
        conf.set("hadoop.tmp.dir", new File("tmp").getAbsolutePath());
        conf.set("mapreduce.jobtracker.staging.root.dir", new File("tmp/staging").getAbsolutePath());
        conf.setInt("mapreduce.client.completion.pollinterval", 200);
        conf.setInt("mapreduce.task.io.sort.mb", 8);
        System.out.println("Starting HDFS with a NameNode and a DataNode");
        try (var cluster = new MiniDFSCluster.Builder(conf, new File("hdfs").getAbsoluteFile()).build()) {
            cluster.waitActive();
            FileSystem hdfs = cluster.getFileSystem();
            loadAndKill(hdfs);
            restartAndFinish(hdfs);
            compare("HDFS", expectedLines, readCommittedFiles(hdfs));

            System.out.println("Running the MapReduce job");
            String[] arguments = {bootstrapServer, hdfs.makeQualified(directory).toString(), output};
            if (ToolRunner.run(conf, new TrafficJob(), arguments) != 0) {
                throw new DemoException("the MapReduce job failed; see demo.log");
            }
        }

        Map<String, Long> bytes = new TreeMap<>();
        topics.read(output).forEach(record -> bytes.put(record.key(), Long.parseLong(record.value())));
        System.out.printf("%n%-10s %14s%n", "page", "bytes served");
        bytes.forEach((page, total) -> System.out.printf("%-10s %,14d%n", page, total));
        compare(output, expectedBytes, bytes);
        System.out.printf("%nVerified: HDFS holds each of the %,d records once, and the %d totals equal those"
                + " of the input%n", expectedLines.size(), bytes.size());
    }

    private void loadAndKill(FileSystem hdfs) throws Exception {
        produce(RECORDS_BEFORE_KILL);
        long fullFiles = topics.endOffsets(input).values().stream()
                .mapToLong(end -> end / RECORDS_PER_FILE)
                .sum();
        // With a maximum age of an hour, only full files are committed, however slow the machine is.
        try (LoaderProcess loader = startLoader(hdfs, "loader-1.log", 3600)) {
            loader.await(fullFiles + " files", () -> committedFiles(hdfs).length, n -> n >= fullFiles);
            loader.await("uncommitted bytes in HDFS", () -> uncommittedBytes(hdfs), n -> n > 0);
            loader.kill();
        }
        long committed = committedRecords(hdfs);
        if (committed == 0 || committed >= RECORDS_BEFORE_KILL || uncommittedBytes(hdfs) == 0) {
            throw new DemoException("the kill did not land midway: %d records are committed", committed);
        }
        System.out.printf("Killed the loader with SIGKILL: %,d records in %d committed files, %d KiB"
                + " uncommitted%n", committed, committedFiles(hdfs).length, uncommittedBytes(hdfs) / 1024);
    }

    private void restartAndFinish(FileSystem hdfs) throws Exception {
        produce(RECORDS_AFTER_KILL);
        int total = expectedLines.size();
        try (LoaderProcess loader = startLoader(hdfs, "loader-2.log", 5)) {
            loader.await(total + " committed records", () -> committedRecords(hdfs), n -> n >= total);
        }
        if (uncommittedFiles(hdfs).length != 0) {
            throw new DemoException("%d uncommitted files remain", uncommittedFiles(hdfs).length);
        }
        FileStatus[] files = committedFiles(hdfs);
        System.out.printf("Restarted the loader: %,d records in %d files, such as %s%n",
                committedRecords(hdfs), files.length, files[1].getPath().getName());
    }

    private LoaderProcess startLoader(FileSystem hdfs, String log, int maxAgeSeconds) throws IOException {
        return new LoaderProcess(log, "-D", "dfs.replication=1",
                "-D", HdfsLoader.MAX_RECORDS + "=" + RECORDS_PER_FILE,
                "-D", HdfsLoader.MAX_AGE_SECONDS + "=" + maxAgeSeconds,
                bootstrapServer, input, hdfs.makeQualified(directory).toString());
    }

    /** Writes access log lines to the input topic, and adds them to the expected results. */
    private void produce(int count) throws Exception {
        List<ProducerRecord<String, String>> records = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            String user = "user-" + random.nextInt(10_000);
            String page = PAGES.get(Math.min(random.nextInt(PAGES.size()), random.nextInt(PAGES.size())));
            long bytes = 200 + random.nextInt(20_000);
            String line = System.currentTimeMillis() + " " + user + " " + page + " " + bytes;
            records.add(new ProducerRecord<>(input, user, line));
            expectedBytes.merge(page, bytes, Long::sum);
        }
        List<RecordMetadata> written = topics.write(records);
        for (int i = 0; i < count; i++) {
            String position = position(written.get(i).partition(), written.get(i).offset());
            expectedLines.put(position, List.of(records.get(i).value()));
        }
        System.out.printf("Produced %,d access log lines to %s%n", count, input);
    }

    /** Returns every copy of every record in HDFS, by partition and offset. */
    private Map<String, List<String>> readCommittedFiles(FileSystem hdfs) throws IOException {
        Map<String, List<String>> lines = new HashMap<>();
        LongWritable offset = new LongWritable();
        Text line = new Text();
        for (FileStatus file : committedFiles(hdfs)) {
            OffsetRange range = OffsetRange.of(file.getPath());
            try (var in = new SequenceFile.Reader(hdfs.getConf(), SequenceFile.Reader.file(file.getPath()))) {
                while (in.next(offset, line)) {
                    if (offset.get() < range.first() || offset.get() > range.last()) {
                        throw new DemoException("%s contains offset %s", file.getPath(), offset);
                    }
                    lines.computeIfAbsent(position(range.partition(), offset.get()), key -> new ArrayList<>())
                            .add(line.toString());
                }
            }
        }
        return lines;
    }

    private static String position(int partition, long offset) {
        return "partition " + partition + " offset " + offset;
    }

    private FileStatus[] committedFiles(FileSystem hdfs) throws IOException {
        return hdfs.globStatus(new Path(directory, "*.seq"));
    }

    private FileStatus[] uncommittedFiles(FileSystem hdfs) throws IOException {
        return hdfs.globStatus(new Path(directory, HdfsLoader.STAGING + "/*/*"));
    }

    /** Returns the number of records up to the end of each partition's last committed file. */
    private long committedRecords(FileSystem hdfs) throws IOException {
        Map<Integer, Long> ends = new HashMap<>();
        for (FileStatus file : committedFiles(hdfs)) {
            OffsetRange range = OffsetRange.of(file.getPath());
            ends.merge(range.partition(), range.last() + 1, Math::max);
        }
        return ends.values().stream().mapToLong(Long::longValue).sum();
    }

    /** Returns the bytes of open files on the DataNode; the NameNode reports their length as 0. */
    private long uncommittedBytes(FileSystem hdfs) throws IOException {
        long bytes = 0;
        for (FileStatus file : uncommittedFiles(hdfs)) {
            try (var in = (HdfsDataInputStream) hdfs.open(file.getPath())) {
                bytes += in.getVisibleLength();
            }
        }
        return bytes;
    }

    /** Fails with the first differences unless the two maps are equal. */
    private static <V> void compare(String name, Map<String, V> expected, Map<String, V> actual) {
        Set<String> keys = new TreeSet<>(expected.keySet());
        keys.addAll(actual.keySet());
        List<String> differences = keys.stream()
                .filter(key -> !Objects.equals(expected.get(key), actual.get(key)))
                .map(key -> "  %s: expected %s, found %s".formatted(key, expected.get(key), actual.get(key)))
                .toList();
        if (!differences.isEmpty()) {
            throw new DemoException("%d differences in %s:%n%s", differences.size(), name,
                    String.join("\n", differences.subList(0, Math.min(10, differences.size()))));
        }
    }
}
