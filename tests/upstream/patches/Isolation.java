package upstream.patches;

import java.io.File;
import java.net.JarURLConnection;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.URIParameter;
import java.util.Collections;
import java.util.List;
import javax.security.auth.login.Configuration;
import org.apache.kafka.common.security.JaasUtils;
import upstream.runner.TestContext;

/** Lets tests run side by side in one JVM, by moving its global state into their TestContext. */
public final class Isolation {
    private static final String KIT = "org.apache.kafka.common.test.";
    private static final String SECURITY = "org.apache.kafka.common.security.";

    public static Configuration jaasConfiguration() throws GeneralSecurityException {
        String file = TestContext.getProperty(JaasUtils.JAVA_LOGIN_CONFIG_PARAM);
        if (file == null) {
            return Configuration.getConfiguration();
        }
        return Configuration.getInstance("JavaLoginConfig", new URIParameter(new File(file).toURI()));
    }

    static void patch(Patcher patcher) throws Exception {
        // The checks for leaked threads would see those of other tests.
        patcher.replace(KIT + "junit.ClusterTestExtensions", "beforeEach|afterEach", "");
        patcher.replace(KIT + "KafkaClusterTestKit", "waitForAllThreads", "");
        patcher.replace("kafka.server.QuorumTestHarness$", "verifyNoUnexpectedThreads", "");
        isolateExit(patcher);
        isolateLogins(patcher);
        isolateOutput(patcher);
    }

    private static void isolateExit(Patcher patcher) throws Exception {
        String exit = "org.apache.kafka.common.utils.internals.Exit";
        patcher.replace(exit, "setExitProcedure", "TestContext.current().exitProcedure = $1;");
        patcher.replace(exit, "resetExitProcedure", "TestContext.current().exitProcedure = null;");
        patcher.replaceCalls(exit, ".*Procedure.execute", "TestContext.exit($$);");
    }

    private static void isolateLogins(Patcher patcher) throws Exception {
        for (String type : List.of(
                KIT + "JaasUtils",
                "kafka.api.SaslSetup",
                "integration.kafka.api.ClientOAuthIntegrationTest",
                SECURITY + "oauthbearer.internals.secured.ConfigurationUtils")) {
            patcher.replaceCalls(type, "java.lang.System.(get|set|clear)Property", "$_ = TestContext.%s($$);");
        }
        patcher.replaceCalls(SECURITY + "JaasContext", ".*Configuration.getConfiguration", "$_ = Isolation.jaasConfiguration();");
        // No two clients share a cached login.
        patcher.replace(SECURITY + "authenticator.LoginManager$LoginMetadata", "equals", "return $0 == $1;");
        patcher.replace(SECURITY + "authenticator.LoginManager", "closeAll", "");
    }

    /** The tests of the command-line tools capture the standard streams. */
    private static void isolateOutput(Patcher patcher) throws Exception {
        var member = patcher.load("org.apache.kafka.tools.ToolsTestUtils").getURL();
        var jar = ((JarURLConnection) member.openConnection()).getJarFile();
        for (var entry : Collections.list(jar.entries())) {
            String bytes = new String(jar.getInputStream(entry).readAllBytes(), StandardCharsets.ISO_8859_1);
            if (entry.getName().endsWith(".class") && (bytes.contains("setOut") || bytes.contains("setErr"))) {
                String type = entry.getName().replace(".class", "").replace('/', '.');
                patcher.replaceCalls(type, "java.lang.System.set(Out|Err)", "TestContext.%s($1);");
            }
        }
    }
}
