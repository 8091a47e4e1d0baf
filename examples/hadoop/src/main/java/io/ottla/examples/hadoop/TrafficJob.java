package io.ottla.examples.hadoop;

import java.io.IOException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.hadoop.conf.Configured;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.LongWritable;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.Mapper;
import org.apache.hadoop.mapreduce.lib.input.SequenceFileInputFormat;
import org.apache.hadoop.mapreduce.lib.reduce.LongSumReducer;
import org.apache.hadoop.util.Tool;
import org.apache.hadoop.util.ToolRunner;

/** A MapReduce job that sums the bytes served per page, from the files of {@link HdfsLoader} to a topic. */
public final class TrafficJob extends Configured implements Tool {
    public static void main(String[] args) throws Exception {
        System.exit(ToolRunner.run(new TrafficJob(), args));
    }

    @Override
    public int run(String[] args) throws Exception {
        if (args.length != 3) {
            System.err.println("Usage: TrafficJob [-libjars JARS] BOOTSTRAP_SERVER DIRECTORY TOPIC");
            return 2;
        }
        Job job = Job.getInstance(getConf(), "page-traffic");
        job.setJarByClass(TrafficJob.class);
        job.setInputFormatClass(SequenceFileInputFormat.class);
        SequenceFileInputFormat.addInputPath(job, new Path(args[1]));
        job.setMapperClass(PageMapper.class);
        job.setCombinerClass(LongSumReducer.class);
        job.setReducerClass(LongSumReducer.class);
        job.setOutputKeyClass(Text.class);
        job.setOutputValueClass(LongWritable.class);
        KafkaOutputFormat.configure(job, args[0], args[2]);
        return job.waitForCompletion(true) ? 0 : 1;
    }

    /** A mapper from a line {@code TIMESTAMP USER PAGE BYTES} to its page and bytes. */
    public static final class PageMapper extends Mapper<LongWritable, Text, Text, LongWritable> {
        private static final Pattern LINE = Pattern.compile("\\d+ \\S+ (\\S+) (\\d{1,18})");

        @Override
        protected void map(LongWritable offset, Text line, Context context)
                throws IOException, InterruptedException {
            Matcher fields = LINE.matcher(line.toString());
            if (fields.matches()) {
                context.write(new Text(fields.group(1)), new LongWritable(Long.parseLong(fields.group(2))));
            } else {
                context.getCounter("Access log", "Malformed lines").increment(1);
            }
        }
    }
}
