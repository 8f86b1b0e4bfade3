package upstream.runner;

import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/** The contents of expected-failures.txt, whose header describes the format. */
public record ExpectedFailures(Map<String, Expectation> byTest) {
    /** The verdict that a listed test gets if its failure contains the symptom. */
    record Expectation(Verdict verdict, String reason, Pattern symptom) {}

    private static final String SYMPTOM = "  symptom: ";
    private static final Map<String, Verdict> KINDS = Map.of(
            "wording", Verdict.WORDING,
            "difference", Verdict.DIFFERENCE,
            "not applicable", Verdict.NOT_APPLICABLE);

    public static ExpectedFailures read() throws IOException {
        var byTest = new HashMap<String, Expectation>();
        Expectation section = null;
        for (String line : Lists.read("expected-failures.txt")) {
            if (!line.startsWith(" ")) {
                String[] heading = line.split(": ", 2);
                Verdict kind = Objects.requireNonNull(KINDS.get(heading[0]), "unknown kind: " + line);
                section = new Expectation(kind, heading[1], null);
            } else if (line.startsWith(SYMPTOM)) {
                Pattern symptom = Pattern.compile(line.substring(SYMPTOM.length()));
                section = new Expectation(section.verdict(), section.reason(), symptom);
            } else if (section.symptom() == null && section.verdict() != Verdict.WORDING) {
                throw new IOException("listed without a symptom:" + line);
            } else if (byTest.put(line.strip(), section) != null) {
                throw new IOException("listed twice:" + line);
            }
        }
        return new ExpectedFailures(byTest);
    }

    /** The classes that have a test which differs only in wording. */
    public List<String> classesWithWording() {
        return byTest.keySet().stream()
                .filter(test -> byTest.get(test).verdict() == Verdict.WORDING)
                .map(test -> test.split("#")[0])
                .distinct()
                .toList();
    }

    /** Null if the invocation must pass. */
    Expectation of(String method, int invocation) {
        return byTest.getOrDefault(method + "[" + invocation + "]", byTest.get(method));
    }

    List<String> methods() {
        return byTest.keySet().stream().map(test -> test.split("\\[")[0]).toList();
    }
}
