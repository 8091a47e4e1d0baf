import java.net.InetSocketAddress;
import java.util.HashMap;
import java.util.Map;
import org.apache.iceberg.Files;
import org.apache.iceberg.aws.s3.S3FileIO;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/**
 * Apache Iceberg's REST catalog, with its state in SQLite.
 *
 * <p>Usage: {@code Catalog PORT DIRECTORY S3_ENDPOINT}. The variables of AWS name the access key.
 */
public class Catalog {
    public static void main(String[] arguments) throws Exception {
        int port = Integer.parseInt(arguments[0]);
        String directory = arguments[1];

        Map<String, String> properties = new HashMap<>();
        properties.put("uri", "jdbc:sqlite:" + directory + "/catalog.db?synchronous=OFF");
        // SQLite fails a second writer, instead of making it wait.
        properties.put("clients", "1");
        properties.put("warehouse", "file://" + directory + "/default-warehouse");
        properties.put("io-impl", LocalOrS3.class.getName());
        properties.put("s3.endpoint", arguments[2]);
        properties.put("s3.path-style-access", "true");
        properties.put("http-client.type", "apache");

        JdbcCatalog catalog = new JdbcCatalog();
        catalog.initialize("judge", properties);

        ServletContextHandler handler = new ServletContextHandler();
        handler.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(catalog)), "/*");

        Server server = new Server(new InetSocketAddress("127.0.0.1", port));
        server.setHandler(handler);
        server.start();
    }

    /** Access to both kinds of locations. Iceberg's own class for that needs Hadoop for local files. */
    public static class LocalOrS3 implements FileIO {
        private final S3FileIO s3 = new S3FileIO();

        @Override
        public void initialize(Map<String, String> properties) {
            s3.initialize(properties);
        }

        @Override
        public InputFile newInputFile(String location) {
            return isLocal(location) ? Files.localInput(path(location)) : s3.newInputFile(location);
        }

        @Override
        public OutputFile newOutputFile(String location) {
            return isLocal(location) ? Files.localOutput(path(location)) : s3.newOutputFile(location);
        }

        @Override
        public void deleteFile(String location) {
            if (isLocal(location)) {
                new java.io.File(path(location)).delete();
            } else {
                s3.deleteFile(location);
            }
        }

        @Override
        public Map<String, String> properties() {
            return Map.of();
        }

        private static boolean isLocal(String location) {
            return !location.startsWith("s3://");
        }

        private static String path(String location) {
            return location.replaceFirst("^file:", "");
        }
    }
}
