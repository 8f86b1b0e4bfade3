package upstream.node;

import java.io.*;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.TimeUnit;
import kafka.server.SharedServer;
import org.apache.kafka.common.security.JaasUtils;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.test.TestUtils;
import upstream.runner.TestContext;

/** One `trialog start` on directories that Kafka's harness has formatted, through its restarts. */
public final class NodeProcess {
    private static final Duration START_TIMEOUT = Duration.ofSeconds(90);
    private static final int INVALID_CONFIGURATION = 78;

    final Listeners listeners;
    private final SharedServer server;
    private final TestContext test = TestContext.current();
    private final int metricsPort = Listeners.nextPort();
    private final Path propertiesFile = Files.createTempFile("node", ".properties");
    private final Path logFile = Files.createTempFile("node", ".log");
    /** Null while the node is meant to be down. */
    private volatile Process process;
    private volatile boolean hasDied;
    private MetadataImage image = MetadataImage.EMPTY;

    NodeProcess(SharedServer server) throws IOException {
        this.server = server;
        listeners = new Listeners(server);
        test.nodes.add(this);
    }

    /** Waits until every running node of the test has the metadata that is committed now. */
    public static void awaitMetadata() throws InterruptedException {
        var running = TestContext.current().nodes.stream().filter(NodeProcess::isRunning).toList();
        long committed = running.stream().mapToLong(node -> node.raftMetric("high_watermark")).max().orElseThrow();
        for (NodeProcess node : running) {
            TestUtils.waitForCondition(() -> node.raftMetric("high_watermark") >= committed, "a node lacks metadata");
        }
    }

    /** Waits until no replica of the test has moved between log directories for a second. */
    public static void awaitMoves() throws InterruptedException {
        int idlePolls = 0;
        while (idlePolls < 10) {
            Thread.sleep(100);
            boolean isMoving = TestContext.current().nodes.stream().anyMatch(node -> node.metric("trialog_moving_replicas").orElse(0) > 0);
            idlePolls = isMoving ? 0 : idlePolls + 1;
        }
    }

    /** The sum over the matching series: one with labels, or all of a name. Empty if there is none. */
    public OptionalLong metric(String series) {
        String withLabels = series + "{";
        String withValue = series + " ";
        return httpGet("/metrics").lines()
                .filter(line -> line.startsWith(withValue) || line.startsWith(withLabels))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(line.lastIndexOf(' '))))
                .reduce(Long::sum);
    }

    /** The node's replica of the metadata log, replayed up to its high watermark. */
    public synchronized MetadataImage image() throws IOException {
        var batches = LogFiles.batches(new File(server.brokerConfig().metadataLogDir(), "__cluster_metadata-0"));
        batches.removeIf(batch -> batch.lastOffset() <= image.offset());
        if (!batches.isEmpty()) {
            long committed = raftMetric("high_watermark");
            batches.removeIf(batch -> batch.lastOffset() >= committed);
            image = LogFiles.replay(image, batches);
        }
        return image;
    }

    /** Whether the node has ended by itself, other than by rejecting its configuration. */
    public boolean hasCrashed() {
        Process current = process;
        boolean isDead = current != null && !current.isAlive() && current.exitValue() != INVALID_CONFIGURATION;
        return hasDied || isDead || read(logFile).contains("panicked");
    }

    public String describe() {
        return "== node " + server.brokerConfig().nodeId() + "\n" + read(propertiesFile) + read(logFile);
    }

    public void kill() {
        Process current = process;
        if (current != null) {
            current.destroyForcibly();
        }
    }

    boolean isRunning() {
        return process != null;
    }

    long raftMetric(String name) {
        return metric("kafka_server_raftmetrics_" + name).orElse(-1);
    }

    /** Starts the process unless it runs, and waits until this HTTP path reports success. */
    void start(String probe) throws IOException, InterruptedException {
        launch();
        long deadline = System.nanoTime() + START_TIMEOUT.toNanos();
        do {
            Thread.sleep(50);
            // A broker would wait in vain for a controller that has not started.
            test.nodes.forEach(NodeProcess::checkAlive);
            if (!isRunning() || System.nanoTime() > deadline) {
                throw new IllegalStateException("the node did not become ready");
            }
        } while (!httpGet(probe).startsWith("HTTP/1.1 200"));
    }

    void stop(Duration timeout) throws InterruptedException {
        Process current = process;
        if (current == null) {
            return;
        }
        hasDied = hasCrashed();
        process = null;
        current.destroy();
        try {
            current.waitFor(timeout.toMillis(), TimeUnit.MILLISECONDS);
        } finally {
            current.destroyForcibly().waitFor();
        }
    }

    private synchronized void launch() throws IOException {
        if (isRunning()) {
            return;
        }
        Map<String, String> values = NodeProperties.of(server);
        listeners.assignPorts(values);
        var properties = new Properties();
        properties.putAll(values);
        try (var file = new FileOutputStream(propertiesFile.toFile())) {
            properties.store(file, null);
        }
        var command = new ProcessBuilder(System.getenv("TRIALOG_BINARY"), "start", propertiesFile.toString(), "--metrics", "127.0.0.1:" + metricsPort);
        command.environment().keySet().removeIf(name -> name.startsWith("KAFKA_"));
        String jaasFile = TestContext.getProperty(JaasUtils.JAVA_LOGIN_CONFIG_PARAM);
        if (jaasFile != null) {
            command.environment().put("KAFKA_OPTS", "-D" + JaasUtils.JAVA_LOGIN_CONFIG_PARAM + "=" + jaasFile);
        }
        process = command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(logFile.toFile())).start();
    }

    private void checkAlive() {
        Process current = process;
        if (current != null && !current.isAlive()) {
            throw new IllegalStateException("the node did not start: " + read(logFile).replaceAll("(?m)^.*(WARN|INFO).*\n", ""));
        }
    }

    /** The response with its headers, or nothing while the node is down. */
    private String httpGet(String path) {
        try (var socket = new Socket("127.0.0.1", metricsPort)) {
            socket.setSoTimeout(15_000);
            String request = "GET " + path + " HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
            socket.getOutputStream().write(request.getBytes(StandardCharsets.UTF_8));
            return new String(socket.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException down) {
            return "";
        }
    }

    private static String read(Path path) {
        try (var file = new FileInputStream(path.toFile())) {
            return new String(file.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
