import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Reads lines of a reader's schema, a tab and a writer's. Prints the verdict and the reader's text for each. */
public final class AvroVerdicts {
    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            Schema reader = new Schema.Parser().parse(line.split("\t")[0]);
            Schema writer = new Schema.Parser().parse(line.split("\t")[1]);
            String verdict;
            try {
                verdict = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
            } catch (RuntimeException e) {
                // The aliases of a field match several of the writer's.
                verdict = "INCOMPATIBLE";
            }
            System.out.println(verdict + "\t" + reader);
        });
    }
}
