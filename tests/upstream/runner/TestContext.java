package upstream.runner;

import java.io.OutputStream;
import java.io.PrintStream;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.utils.internals.Exit;
import upstream.node.NodeProcess;

/**
 * The state of one test method, which its threads inherit. It includes what Kafka's tests keep in
 * the JVM's globals: patched classes call the static methods here instead of those of System.
 */
public final class TestContext {
    private static final InheritableThreadLocal<TestContext> CURRENT = new InheritableThreadLocal<>() {
        @Override
        protected TestContext initialValue() {
            return new TestContext("");
        }
    };

    /** CLASS#METHOD. */
    public final String name;
    public final List<NodeProcess> nodes = new CopyOnWriteArrayList<>();
    public final AtomicInteger keyPairsUsed = new AtomicInteger();
    public volatile Exit.Procedure exitProcedure;
    /** The user as which the test sends raw requests. */
    public volatile KafkaPrincipal principal = KafkaPrincipal.ANONYMOUS;
    public volatile boolean ignoresWording;
    /** A comparison has succeeded only because wording is ignored. */
    public volatile boolean hasOtherWording;
    volatile String missingInternal;

    private final Map<String, String> properties = new ConcurrentHashMap<>();
    private final Deque<PrintStream> capturesOfOut = new ConcurrentLinkedDeque<>();
    private final Deque<PrintStream> capturesOfErr = new ConcurrentLinkedDeque<>();

    TestContext(String name) {
        this.name = name;
    }

    public static TestContext current() {
        return CURRENT.get();
    }

    /** Records that the test uses a part of Kafka's JVM, and returns the error to throw. */
    public Error needsInternal(String internal) {
        missingInternal = "needs Kafka's internals: " + internal;
        return new Error(missingInternal);
    }

    public static void exit(int code, String message) {
        Exit.Procedure procedure = current().exitProcedure;
        if (procedure == null) {
            throw new IllegalStateException("the test exits with " + code);
        }
        procedure.execute(code, message);
    }

    public static String getProperty(String key) {
        return getProperty(key, null);
    }

    public static String getProperty(String key, String defaultValue) {
        return current().properties.getOrDefault(key, System.getProperty(key, defaultValue));
    }

    public static String setProperty(String key, String value) {
        return current().properties.put(key, value);
    }

    public static String clearProperty(String key) {
        return current().properties.remove(key);
    }

    public static void setOut(PrintStream stream) {
        capture(current().capturesOfOut, stream);
    }

    public static void setErr(PrintStream stream) {
        capture(current().capturesOfErr, stream);
    }

    void enter() {
        CURRENT.set(this);
    }

    /** From now on, output goes to the latest capture of the printing test, or nowhere. */
    static void routeStandardStreams() {
        System.setOut(routed(() -> current().capturesOfOut.peek()));
        System.setErr(routed(() -> current().capturesOfErr.peek()));
    }

    private static void capture(Deque<PrintStream> captures, PrintStream stream) {
        if (stream == System.out || stream == System.err) {
            captures.poll();
        } else {
            captures.push(stream);
        }
    }

    private static PrintStream routed(Supplier<PrintStream> destination) {
        var router = new OutputStream() {
            @Override
            public void write(int value) {
                write(new byte[] {(byte) value}, 0, 1);
            }

            @Override
            public void write(byte[] bytes, int offset, int length) {
                PrintStream stream = destination.get();
                if (stream != null) {
                    stream.write(bytes, offset, length);
                }
            }
        };
        return new PrintStream(router, true) {
            /** Other tests still use the stream. */
            @Override
            public void close() {}
        };
    }
}
