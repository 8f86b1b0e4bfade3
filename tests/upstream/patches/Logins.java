package upstream.patches;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslAuthenticateResponse;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.security.JaasModule;
import org.apache.kafka.server.IntegrationTestUtils;
import upstream.runner.TestContext;

/**
 * Many tests use Kerberos or a Java class only to get distinct principals. Trialog has neither, so
 * they get the same principals from PLAIN logins and certificate rules.
 */
public final class Logins {
    private static final String PASSWORD = "secret";
    private static final Map<String, String> USERS = Map.of(
            "broker", PASSWORD, "kafka", PASSWORD, "client", PASSWORD, "client2", PASSWORD,
            "ThrottledPrincipal", PASSWORD, "UnboundedPrincipal", PASSWORD);
    private static final String BUILDER = "principal.builder.class";
    private static final String AUTHORIZER = "authorizer.class.name";
    private static final String STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    private static final String PROTOCOLS = "listener.security.protocol.map";
    private static final String RULES = "ssl.principal.mapping.rules";
    private static final String SERVER_RULES = "RULE:^O=A server.*$/server/,RULE:^.*CN=super-user$/server/,";

    /** Adapts the properties of a node. A class that is not replaced here stops its start. */
    public static void adapt(Map<String, String> properties) {
        replaceKerberos(properties);
        replaceUnsignedTokens(properties);
        if (replacePrincipalBuilder(properties)) {
            properties.remove(BUILDER);
        }
        properties.replace(AUTHORIZER, "kafka.api.SslAdminIntegrationTest$TestableStandardAuthorizer", STANDARD_AUTHORIZER);
        // Only a few tests of the classes that enable tokens use them.
        properties.remove("delegation.token.secret.key");
    }

    /** Logs in as the short name of a Kerberos principal, and accepts all users. */
    public static JaasModule plainModule(String principal) {
        return JaasModule.plainLoginModule(principal.split("[/@]")[0], PASSWORD, false, USERS);
    }

    /** Adds the login that an admin client needs on the internal listeners of the authorizer tests. */
    public static Properties forListener(String listener, Properties given) {
        if (!TestContext.current().name.contains(".AuthorizerIntegrationTest#") || listener.equals("CLIENT")) {
            return given;
        }
        var properties = new Properties();
        properties.putAll(given);
        properties.put("security.protocol", "SASL_PLAINTEXT");
        properties.put("sasl.mechanism", "PLAIN");
        properties.put("sasl.jaas.config", plainModule("broker").toString());
        return properties;
    }

    public static boolean hasPrincipal() {
        return !TestContext.current().principal.equals(KafkaPrincipal.ANONYMOUS);
    }

    public static Socket connectAsPrincipal(int port) throws IOException {
        var socket = new Socket("localhost", port);
        var handshake = new SaslHandshakeRequestData().setMechanism("PLAIN");
        IntegrationTestUtils.sendAndReceive(new SaslHandshakeRequest.Builder(handshake).build(), socket);
        String token = "\0" + TestContext.current().principal.getName() + "\0" + PASSWORD;
        var login = new SaslAuthenticateRequestData().setAuthBytes(token.getBytes(StandardCharsets.UTF_8));
        SaslAuthenticateResponse response = IntegrationTestUtils.sendAndReceive(new SaslAuthenticateRequest.Builder(login).build(), socket);
        assertEquals(Errors.NONE, response.error());
        return socket;
    }

    static void patch(Patcher patcher) throws Exception {
        patcher.replace("org.apache.kafka.security.JaasModule", "krb5LoginModule", "return Logins.plainModule($4);");
        patcher.replaceCalls("kafka.api.SaslSetup", ".*MiniKdc.createConfig", "$_ = null;");
        patcher.prepend("org.apache.kafka.common.network.ChannelBuilders", "clientChannelBuilder", "if (\"GSSAPI\".equals($5)) $5 = \"PLAIN\";");

        patcher.replace("kafka.api.AbstractAuthorizerIntegrationTest$", "ClientPrincipal", "return " + KafkaPrincipal.class.getName() + ".ANONYMOUS;");
        patcher.prepend("kafka.utils.TestUtils$", "createAdminClient", "$3 = Logins.forListener($2.value(), $3);");

        String mutations = "kafka.server.ControllerMutationQuotaTest$";
        patcher.replace(mutations, "principal", "return TestContext.current().principal;");
        patcher.replace(mutations, "principal_\\$eq", "TestContext.current().principal = $1;");
        patcher.prepend("kafka.server.BaseRequestTest", "connect", """
                if (Logins.hasPrincipal())
                    return Logins.connectAsPrincipal($1.boundPort(new org.apache.kafka.common.network.ListenerName("USERS")));""");
    }

    private static void replaceKerberos(Map<String, String> properties) {
        for (String key : List.copyOf(properties.keySet())) {
            if (key.contains("sasl.")) {
                properties.put(key.replace(".gssapi.", ".plain."), properties.remove(key).replace("GSSAPI", "PLAIN"));
            }
        }
        // Kerberos is the default.
        if (properties.get("listeners").contains("SASL_")) {
            properties.putIfAbsent("sasl.enabled.mechanisms", "PLAIN");
            properties.putIfAbsent("sasl.mechanism.inter.broker.protocol", "PLAIN");
        }
    }

    /** Kafka's brokers would send each other unsigned tokens. These get theirs from the test's issuer. */
    private static void replaceUnsignedTokens(Map<String, String> properties) {
        String issuer = properties.get("listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.expected.issuer");
        if (issuer != null) {
            properties.put("sasl.oauthbearer.token.endpoint.url", issuer + "/token");
            properties.put("sasl.oauthbearer.client.credentials.client.id", "broker");
            properties.put("sasl.oauthbearer.client.credentials.client.secret", PASSWORD);
        }
    }

    /** Returns whether the builder has a replacement. */
    private static boolean replacePrincipalBuilder(Map<String, String> properties) {
        switch (properties.getOrDefault(BUILDER, "").replaceAll(".*\\.", "")) {
            // It names principals by listener. Here the client is ANONYMOUS, and the nodes log in.
            case "AbstractAuthorizerIntegrationTest$PrincipalBuilder" -> {
                properties.put(PROTOCOLS, "CLIENT:PLAINTEXT,BROKER:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT");
                properties.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
                properties.put("sasl.mechanism.controller.protocol", "PLAIN");
                enablePlain(properties, "broker");
                enablePlain(properties, "controller");
            }
            // It returns a variable of the test. Here that user logs in on a further listener.
            case "ControllerMutationQuotaTest$TestPrincipalBuilder" -> {
                properties.merge("listeners", ",USERS://localhost:0", String::concat);
                properties.merge("advertised.listeners", ",USERS://localhost:0", String::concat);
                properties.merge(PROTOCOLS, ",USERS:SASL_PLAINTEXT", String::concat);
                enablePlain(properties, "users");
            }
            case "SslEndToEndAuthorizationTest$TestPrincipalBuilder" -> properties.put(RULES, SERVER_RULES + "DEFAULT");
            case "SslAdminIntegrationTest$TestPrincipalBuilder" ->
                properties.put(RULES, SERVER_RULES + "RULE:^.*CN=client$/client/,RULE:^.+$/ANONYMOUS/");
            // The authorizer of these tests allows this principal everything.
            case "AlterCredentialsTest$TestPrincipalBuilderReturningAuthorized",
                    "DescribeCredentialsTest$TestPrincipalBuilderReturningAuthorized" -> properties.remove(AUTHORIZER);
            default -> {
                return false;
            }
        }
        return true;
    }

    private static void enablePlain(Map<String, String> properties, String listener) {
        properties.put("sasl.enabled.mechanisms", "PLAIN");
        properties.put("listener.name." + listener + ".plain.sasl.jaas.config", plainModule("broker").toString());
    }
}
