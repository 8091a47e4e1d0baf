package adapter;

import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;

/**
 * A pool of key pairs in a directory of the cache. Kafka's test kit generates keys for every cluster, even
 * for one without TLS, which takes longer than most tests.
 */
public final class KeyPairs {
    /** More keys than one test uses, so that its certificates have different ones. */
    private static final int COUNT = 16;

    private static int takenCount;

    private KeyPairs() {}

    /** Returns the next key pair of the pool, with the size that Kafka's tests use. */
    public static synchronized KeyPair next(String algorithm)
            throws ClassNotFoundException, GeneralSecurityException, IOException {
        Path file = Path.of(System.getProperty("ottla.keys"), algorithm + "-" + takenCount % COUNT);
        takenCount++;

        if (!Files.exists(file)) {
            generate(algorithm, file);
        }
        try (var input = new ObjectInputStream(Files.newInputStream(file))) {
            return (KeyPair) input.readObject();
        }
    }

    private static void generate(String algorithm, Path file) throws GeneralSecurityException, IOException {
        var generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(algorithm.equals("EC") ? 256 : 2048);

        // Other workers share the directory, and must not see a part of the file.
        Path partial = Files.createTempFile(Files.createDirectories(file.getParent()), "partial-", "");
        try (var output = new ObjectOutputStream(Files.newOutputStream(partial))) {
            output.writeObject(generator.generateKeyPair());
        }
        Files.move(partial, file, StandardCopyOption.ATOMIC_MOVE);
    }
}
