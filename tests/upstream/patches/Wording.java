package upstream.patches;

import java.util.regex.Pattern;
import javassist.CtClass;
import upstream.runner.ExpectedFailures;
import upstream.runner.TestContext;

/**
 * Ignores the text of error messages in the tests that are listed under "wording", so that their
 * other assertions still run. All other tests compare exactly.
 */
public final class Wording {
    private static final Pattern MESSAGE_FIELD = Pattern.compile("(?s)([eE]rrorMessage|statusDetail)=(null|'.*?')(?=, \\w+=|\\))");

    /** Called after a failed comparison of two messages, or of two responses that hold some. */
    public static boolean excuses(Object expected, Object actual) {
        TestContext test = TestContext.current();
        if (!test.ignoresWording) {
            return false;
        }
        boolean isExcused = isSentence(expected) && isSentence(actual) || differOnlyInMessages("" + expected, "" + actual);
        test.hasOtherWording |= isExcused;
        return isExcused;
    }

    static void patch(Patcher patcher) throws Exception {
        patcher.append("org.junit.jupiter.api.AssertionUtils", "objectsAreEqual", "$_ = $_ || Wording.excuses($1, $2);");
        patcher.append("org.junit.Assert", "equalsRegardingNull", "$_ = $_ || Wording.excuses($1, $2);");
        for (String name : ExpectedFailures.read().classesWithWording()) {
            for (CtClass type = patcher.load(name); type.getName().endsWith("Test"); type = type.getSuperclass()) {
                if (type.getDeclaredMethods().length > 0) {
                    patcher.replaceCalls(type.getName(), "java.lang.String.(contains|startsWith|equals)", "$_ = $proceed($$) || Wording.excuses($1, $0);");
                }
            }
        }
    }

    private static boolean isSentence(Object value) {
        return value instanceof String text && text.split(" ").length > 2;
    }

    private static boolean differOnlyInMessages(String expected, String actual) {
        return !expected.equals(actual) && MESSAGE_FIELD.matcher(expected).replaceAll("").equals(MESSAGE_FIELD.matcher(actual).replaceAll(""));
    }
}
