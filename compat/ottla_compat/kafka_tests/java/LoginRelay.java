package adapter;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.Closeable;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.utils.Utils;

/**
 * A relay that gives the connections of a plain listener a fixed user, as some tests do with a principal
 * builder. It logs in to the node with SASL/PLAIN, and then copies bytes in both directions.
 */
final class LoginRelay implements Closeable {
    private final ServerSocket server;
    private final int nodePort;
    private final String user;

    LoginRelay(int port, int nodePort, String user) throws IOException {
        this.server = new ServerSocket(port, 0, InetAddress.getLoopbackAddress());
        this.nodePort = nodePort;
        this.user = user;
        spawn(this::acceptClients);
    }

    /** Stops accepting. An open connection ends when the node or the client closes it. */
    @Override
    public void close() throws IOException {
        server.close();
    }

    private void acceptClients() throws IOException {
        while (true) {
            Socket client = server.accept();
            spawn(() -> relay(client));
        }
    }

    private void relay(Socket client) throws IOException {
        try (client; var node = new Socket(InetAddress.getLoopbackAddress(), nodePort)) {
            client.setTcpNoDelay(true);
            node.setTcpNoDelay(true);
            logIn(node);

            spawn(() -> {
                try (client) {
                    node.getInputStream().transferTo(client.getOutputStream());
                }
            });
            client.getInputStream().transferTo(node.getOutputStream());
        }
    }

    private void logIn(Socket node) throws IOException {
        var handshake = new SaslHandshakeRequestData().setMechanism("PLAIN");
        call(node, new SaslHandshakeRequest.Builder(handshake).build());

        byte[] token = ("\0" + user + "\0" + NodeConfig.PASSWORD).getBytes(UTF_8);
        var authenticate = new SaslAuthenticateRequestData().setAuthBytes(token);
        call(node, new SaslAuthenticateRequest.Builder(authenticate).build());
    }

    /** Sends a request and skips its response. After a failed login, the node closes the connection. */
    private static void call(Socket node, AbstractRequest request) throws IOException {
        var header = new RequestHeader(request.apiKey(), request.version(), "relay", 0);
        byte[] frame = Utils.toArray(request.serializeWithHeader(header));
        var output = new DataOutputStream(node.getOutputStream());
        output.writeInt(frame.length);
        output.write(frame);

        var input = new DataInputStream(node.getInputStream());
        input.skipNBytes(input.readInt());
    }

    private interface SocketTask {
        void run() throws IOException;
    }

    private static void spawn(SocketTask task) {
        Runnable untilClosed = () -> {
            try {
                task.run();
            } catch (IOException closed) {
                // Each task ends in this way, and the client sees its connection close.
            }
        };
        var thread = new Thread(untilClosed, "login-relay");
        thread.setDaemon(true);
        thread.start();
    }
}
