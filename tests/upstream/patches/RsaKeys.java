package upstream.patches;

import java.nio.charset.StandardCharsets;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.interfaces.RSAPrivateCrtKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.RSAPublicKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import upstream.runner.TestContext;

/** Shares keys between tests, which would spend most of their time generating them. Within a test, all differ. */
public final class RsaKeys {
    private static final List<KeyPair> PAIRS = new ArrayList<>();

    public static synchronized KeyPair next() throws Exception {
        int index = TestContext.current().keyPairsUsed.getAndIncrement();
        while (index >= PAIRS.size()) {
            PAIRS.add(generate());
        }
        return PAIRS.get(index);
    }

    static void patch(Patcher patcher) throws Exception {
        patcher.prepend("org.apache.kafka.test.TestSslUtils", "generateKeyPair", "if ($1.equals(\"RSA\")) return RsaKeys.next();");
        patcher.replaceCalls("integration.kafka.api.ClientOAuthIntegrationTest", ".*generateKeyPair", "$_ = RsaKeys.next();");
    }

    /** Without its optimizing compiler, the JVM takes seconds for a key. */
    private static KeyPair generate() throws Exception {
        Process openssl = new ProcessBuilder("openssl", "genpkey", "-quiet", "-algorithm", "RSA").start();
        String pem = new String(openssl.getInputStream().readAllBytes(), StandardCharsets.US_ASCII);
        var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem.replaceAll("-----.*-----", "")));
        var factory = KeyFactory.getInstance("RSA");
        var key = (RSAPrivateCrtKey) factory.generatePrivate(encoded);
        return new KeyPair(factory.generatePublic(new RSAPublicKeySpec(key.getModulus(), key.getPublicExponent())), key);
    }
}
