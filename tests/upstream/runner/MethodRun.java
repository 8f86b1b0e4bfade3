package upstream.runner;

import java.io.*;
import java.nio.file.*;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.*;
import org.junit.platform.engine.DiscoverySelector;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import upstream.node.NodeProcess;
import upstream.runner.ExpectedFailures.Expectation;

/** Runs one test method under JUnit, and gives each of its invocations a verdict. */
final class MethodRun implements Callable<List<Verdict>>, TestExecutionListener {
    /** Replaces the tests' own timeouts, which assume a machine for each test. */
    private static final long TIMEOUT_MS = 180_000;
    /** The time that an interrupted test has for its teardown. */
    private static final long GRACE_MS = 30_000;

    private final Suite.Method method;
    private final ExpectedFailures expected;
    private final Path logs;
    private final TestContext context;
    private final List<Verdict> verdicts = new CopyOnWriteArrayList<>();
    private volatile long startedAtMs;
    /** The number of nodes that the class has started for all invocations. */
    private int sharedNodes;

    MethodRun(Suite.Method method, ExpectedFailures expected, Path logs) {
        this.method = method;
        this.expected = expected;
        this.logs = logs;
        context = new TestContext(method.name());
    }

    static LauncherDiscoveryRequest request(DiscoverySelector selector) {
        return LauncherDiscoveryRequestBuilder.request()
                .selectors(selector)
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                .configurationParameter("junit.jupiter.execution.timeout.mode", "disabled")
                .build();
    }

    @Override
    public List<Verdict> call() throws InterruptedException {
        var thread = new Thread(() -> {
            context.enter();
            LauncherFactory.create().execute(request(DiscoverySelectors.selectUniqueId(method.uniqueId())), this);
        });
        startedAtMs = System.currentTimeMillis();
        thread.start();
        while (thread.isAlive() && elapsedMs() < TIMEOUT_MS + GRACE_MS) {
            if (elapsedMs() > TIMEOUT_MS) {
                thread.interrupt();
            }
            thread.join(5000);
        }
        if (thread.isAlive() || verdicts.isEmpty()) {
            report(Verdict.FAILED, "the test did not finish");
        }
        context.nodes.forEach(NodeProcess::kill);
        context.nodes.clear();
        return List.copyOf(verdicts);
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        report(Verdict.NOT_COUNTED, "");
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (test.isTest()) {
            startedAtMs = System.currentTimeMillis();
            sharedNodes = context.nodes.size();
            context.missingInternal = null;
            context.ignoresWording = expectation() != null && expectation().verdict() == Verdict.WORDING;
            context.hasOtherWording = false;
        }
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        if (!test.isTest() && result.getThrowable().isEmpty()) {
            return;
        }
        Thread.interrupted();
        var trace = new StringWriter();
        result.getThrowable().ifPresent(failure -> {
            // A polling loop may have swallowed this error.
            if (context.missingInternal != null) {
                trace.append(context.missingInternal).append('\n');
            }
            failure.printStackTrace(new PrintWriter(trace));
        });
        report(verdict(result.getStatus(), trace.toString()), trace.toString());
        while (context.nodes.size() > sharedNodes) {
            context.nodes.remove(sharedNodes).kill();
        }
    }

    private Verdict verdict(TestExecutionResult.Status status, String trace) {
        if (context.nodes.stream().anyMatch(NodeProcess::hasCrashed)) {
            return Verdict.CRASHED;
        }
        Expectation listed = expectation();
        return switch (status) {
            case ABORTED -> Verdict.NOT_COUNTED;
            case FAILED -> {
                boolean isExpected = listed != null && !context.ignoresWording && listed.symptom().matcher(trace).find();
                yield isExpected ? listed.verdict() : Verdict.FAILED;
            }
            case SUCCESSFUL -> {
                if (listed != null) {
                    yield context.hasOtherWording ? Verdict.WORDING : Verdict.PASSED_UNEXPECTEDLY;
                }
                yield context.nodes.isEmpty() && !Suite.TARGETS_KAFKA ? Verdict.NOT_COUNTED : Verdict.PASSED;
            }
        };
    }

    private Expectation expectation() {
        return expected.of(method.name(), verdicts.size() + 1);
    }

    private void report(Verdict verdict, String trace) {
        verdicts.add(verdict);
        String name = method.name() + "[" + verdicts.size() + "]";
        String cause = verdict.isError() ? " " + trace.lines().findFirst().orElse("") : "";
        Suite.CONSOLE.printf("test %s ... %s <%.1fs>%.300s%n", name, verdict.label, elapsedMs() / 1000.0, cause);
        if (!verdict.isError() && trace.isEmpty()) {
            return;
        }
        var sections = new ArrayList<>(List.of(trace));
        context.nodes.forEach(node -> sections.add(node.describe()));
        try {
            Files.write(logs.resolve(name + ".log"), sections, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException error) {
            error.printStackTrace(Suite.CONSOLE);
        }
    }

    private long elapsedMs() {
        return System.currentTimeMillis() - startedAtMs;
    }
}
