package io.ottla.examples.hadoop;

import java.io.IOException;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.Path;

/** The offsets in one committed file, both inclusive. They are stored as the name of the file. */
record OffsetRange(int partition, long first, long last) {
    private static final Pattern FILE_NAME = Pattern.compile("(\\d+)-(\\d+)-(\\d+)\\.seq");

    /** Parses the name of a committed file. */
    static OffsetRange of(Path file) throws IOException {
        Matcher name = FILE_NAME.matcher(file.getName());
        if (!name.matches()) {
            throw new IOException(file + " is not named PARTITION-FIRST-LAST.seq; move it elsewhere");
        }
        return new OffsetRange(Integer.parseInt(name.group(1)),
                Long.parseLong(name.group(2)), Long.parseLong(name.group(3)));
    }

    String fileName() {
        return String.format(Locale.ROOT, "%d-%012d-%012d.seq", partition, first, last);
    }
}
