package upstream.runner;

import java.io.PrintStream;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Selects the test methods, runs them side by side in one JVM, and prints the totals in the format
 * of Rust's test harness. The arguments are the directory for logs, and then those of the script.
 */
public final class Suite {
    /** A method, named CLASS#METHOD. It may have several invocations. */
    record Method(String name, String uniqueId, boolean isInSample) {}

    static final PrintStream CONSOLE = System.out;
    static final boolean TARGETS_KAFKA = "kafka".equals(System.getenv("TRIALOG_TARGET"));
    /** On a busy machine, the clients of these tests are too slow to exceed their quota. */
    private static final String MEASURES_RATE = ".*QuotaTest#test(Throttled.*|QuotaOverrideDelete|.*RateQuota)";

    private final Path logs;
    private final ExpectedFailures expected;
    private final Map<Method, List<Verdict>> verdicts = new LinkedHashMap<>();

    private Suite(Path logs, ExpectedFailures expected) {
        this.logs = logs;
        this.expected = expected;
    }

    public static void main(String[] args) {
        boolean isSuccess = false;
        try {
            TestContext.routeStandardStreams();
            var expected = TARGETS_KAFKA ? new ExpectedFailures(Map.of()) : ExpectedFailures.read();
            var suite = new Suite(Path.of(args[0]), expected);
            suite.run(select(suite.discover(), List.of(args).subList(1, args.length)));
            isSuccess = suite.printTotals();
        } catch (Throwable error) {
            error.printStackTrace(CONSOLE);
        }
        // Tests leave threads and shutdown hooks behind.
        Runtime.getRuntime().halt(isSuccess ? 0 : 1);
    }

    /** Finds all methods, and checks that the two lists name no others. */
    private List<Method> discover() throws Exception {
        var methods = new ArrayList<Method>();
        var unknown = new TreeSet<>(expected.methods());
        var launcher = LauncherFactory.create();
        for (TestClass type : TestClass.readAll()) {
            String sample = type.name() + "#" + type.sampleMethod();
            unknown.add(sample);
            TestPlan plan = launcher.discover(MethodRun.request(DiscoverySelectors.selectClass(type.name())));
            for (TestIdentifier root : plan.getRoots()) {
                for (TestIdentifier test : plan.getDescendants(root)) {
                    if (test.getSource().orElse(null) instanceof MethodSource source) {
                        String name = type.name() + "#" + source.getMethodName();
                        methods.add(new Method(name, test.getUniqueId(), name.equals(sample)));
                        unknown.remove(name);
                    }
                }
            }
        }
        if (!unknown.isEmpty()) {
            throw new IllegalArgumentException("these listed tests do not exist: " + unknown);
        }
        // Mixes the classes, so that tests which wait run beside tests which compute.
        Collections.shuffle(methods, new Random(0));
        return methods;
    }

    private static List<Method> select(List<Method> methods, List<String> args) {
        var matches = Pattern.compile(String.join("|", args)).asPredicate();
        return switch (args.get(0)) {
            case "--all" -> methods;
            case "--sample" -> methods.stream().filter(Method::isInSample).toList();
            default -> methods.stream().filter(method -> matches.test(method.name())).toList();
        };
    }

    /**
     * Kafka's tests have fixed deadlines, and some race with the propagation of metadata. So a
     * method with an unexpected result runs again under less load. A crash is final.
     */
    private void run(List<Method> methods) throws Exception {
        int jobs = setting("TRIALOG_UPSTREAM_JOBS", Math.min(4 * Runtime.getRuntime().availableProcessors(), 16));
        runSideBySide(methods.stream().filter(method -> !method.name().matches(MEASURES_RATE)).toList(), jobs);
        runSideBySide(methods.stream().filter(method -> method.name().matches(MEASURES_RATE)).toList(), 1);
        for (int attempt = 2; attempt <= setting("TRIALOG_UPSTREAM_ATTEMPTS", 3); attempt++) {
            List<Method> retried = methods.stream().filter(this::isRetriable).toList();
            for (Method method : retried) {
                CONSOLE.printf("RETRIED: %s, attempt %d%n", method.name(), attempt);
            }
            runSideBySide(retried, attempt == 2 ? Math.max(1, jobs / 4) : 1);
        }
    }

    private void runSideBySide(List<Method> methods, int jobs) throws Exception {
        var pool = Executors.newFixedThreadPool(jobs);
        var runs = new HashMap<Method, Future<List<Verdict>>>();
        for (Method method : methods) {
            runs.put(method, pool.submit(new MethodRun(method, expected, logs)));
        }
        for (Method method : methods) {
            verdicts.put(method, runs.get(method).get());
        }
        pool.shutdown();
    }

    private boolean isRetriable(Method method) {
        List<Verdict> latest = verdicts.get(method);
        return latest.stream().anyMatch(Verdict::isError) && !latest.contains(Verdict.CRASHED);
    }

    private static int setting(String variable, int defaultValue) {
        String value = System.getenv(variable);
        return value == null ? defaultValue : Integer.parseInt(value);
    }

    /** Returns whether the run has succeeded. */
    private boolean printTotals() {
        List<Verdict> all = verdicts.values().stream().flatMap(List::stream).toList();
        for (Verdict verdict : new TreeSet<>(all)) {
            CONSOLE.printf("%6d %s%n", Collections.frequency(all, verdict), verdict.label);
        }
        long passed = Collections.frequency(all, Verdict.PASSED) + Collections.frequency(all, Verdict.WORDING);
        long failed = all.stream().filter(Verdict::isError).count();
        boolean isSuccess = failed == 0 && !all.isEmpty();
        CONSOLE.printf("The traces and node logs of failures are in %s.%n", logs);
        CONSOLE.printf("test result: %s. %d passed; %d failed%n", isSuccess ? "ok" : "FAILED", passed, failed);
        return isSuccess;
    }
}
