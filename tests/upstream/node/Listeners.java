package upstream.node;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketException;
import java.util.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import kafka.server.SharedServer;

/** The ports of a node. Tests configure port 0, and the adapter must know the real one. */
public final class Listeners {
    private static final AtomicInteger ALLOCATED = new AtomicInteger();

    private final SharedServer server;
    private final Map<String, Integer> ports = new LinkedHashMap<>();

    Listeners(SharedServer server) {
        this.server = server;
    }

    /** Below the ephemeral range, so that no client takes the port while its node is down. */
    public static int nextPort() {
        return 10_000 + ALLOCATED.getAndIncrement() % 20_000;
    }

    synchronized int port(String listener) {
        return ports.get(listener.toUpperCase(Locale.ROOT));
    }

    synchronized int firstPort() {
        return ports.values().iterator().next();
    }

    /** Replaces every port 0. A restarted node keeps its ports. */
    synchronized void assignPorts(Map<String, String> properties) throws IOException {
        for (String key : List.of("listeners", "advertised.listeners")) {
            if (properties.containsKey(key)) {
                var endpoints = new StringJoiner(",");
                for (String endpoint : properties.get(key).split(",")) {
                    endpoints.add(withPort(endpoint.strip()));
                }
                properties.put(key, endpoints.toString());
            }
        }
        // The Scala harness has one controller, whose port it passes to the brokers in a future.
        if (properties.getOrDefault("controller.quorum.voters", "").endsWith(":0")) {
            var self = Map.of(server.brokerConfig().nodeId(), new InetSocketAddress(firstPort()));
            server.controllerQuorumVotersFuture().getNow(self)
                    .forEach((id, address) -> properties.put("controller.quorum.voters", id + "@localhost:" + address.getPort()));
        }
    }

    private String withPort(String endpoint) throws IOException {
        String name = endpoint.substring(0, endpoint.indexOf(':')).toUpperCase(Locale.ROOT);
        int portIndex = endpoint.lastIndexOf(':') + 1;
        int configured = Integer.parseInt(endpoint.substring(portIndex));
        if (!ports.containsKey(name)) {
            // If the harness has bound a socket in advance, this returns it and frees its port.
            var address = new InetSocketAddress("localhost", configured == 0 ? nextPort() : configured);
            try (var channel = server.socketFactory().openServerSocket(name, address, 1, -1)) {
                ports.put(name, channel.socket().getLocalPort());
            }
            awaitRelease(ports.get(name));
        }
        return configured == 0 ? endpoint.substring(0, portIndex) + ports.get(name) : endpoint;
    }

    /** A child that another thread is starting holds all of the JVM's sockets for a moment. */
    private static void awaitRelease(int port) throws IOException {
        for (int attempt = 0; attempt < 500; attempt++) {
            try {
                new Socket("127.0.0.1", port).close();
            } catch (SocketException released) {
                return;
            }
            LockSupport.parkNanos(20_000_000);
        }
        throw new IOException("port " + port + " stays in use");
    }
}
