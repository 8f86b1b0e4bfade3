package upstream.patches;

import java.io.IOException;
import java.util.stream.Stream;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.metadata.properties.MetaPropertiesEnsemble;
import org.apache.kafka.metadata.properties.PropertiesUtils;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;
import upstream.runner.TestContext;

/** Chooses the clusters that the harnesses build, and makes them cheaper to set up. */
public final class Clusters {
    private static final String KIT = "org.apache.kafka.common.test.";
    /** These stop the broker of a combined node and keep its controller, which a process cannot do. */
    private static final String STOPS_ONE_ROLE = ".*\\.TransactionsTest#.*|.*#testResetOffsetsWith(PartitionNoneLeader|Offline.*)";

    /** A test that offers both types of cluster runs only with separate controllers. */
    public static Stream<TestTemplateInvocationContext> ofOneType(Stream<TestTemplateInvocationContext> invocations) {
        var all = invocations.toList();
        var separate = all.stream().filter(invocation -> invocation.getDisplayName(0).contains("Raft-Isolated")).toList();
        return (separate.isEmpty() ? all : separate).stream();
    }

    public static Type type(Type requested, ClusterConfig config) {
        boolean mustSeparate = config.clusterTypes().size() == 1 && TestContext.current().name.matches(STOPS_ONE_ROLE);
        return mustSeparate ? Type.KRAFT : requested;
    }

    /** The formatter draws directory ids, but tests expect those that the harness holds in memory. */
    public static void storeDirectoryIds(MetaPropertiesEnsemble ensemble) throws IOException {
        for (var directory : ensemble.logDirProps().entrySet()) {
            PropertiesUtils.writePropertiesFile(directory.getValue().toProperties(), directory.getKey() + "/meta.properties", false);
        }
    }

    static void patch(Patcher patcher) throws Exception {
        String extensions = KIT + "junit.ClusterTestExtensions";
        patcher.append(extensions, "provideTestTemplateInvocationContexts", "$_ = Clusters.ofOneType($_);");
        patcher.prepend(extensions, "invocationContextForClusterType", "$1 = Clusters.type($1, $3);");
        patcher.append(KIT + "KafkaClusterTestKit", "formatNode", "Clusters.storeDirectoryIds($1);");

        // Kafka tests its next release by default.
        String version = "org.apache.kafka.server.common.MetadataVersion";
        patcher.replace(version, "latestTesting", "return LATEST_PRODUCTION;");
        patcher.append(KIT + "api.ClusterConfig", "metadataVersion", "if (!$_.isProduction()) $_ = " + version + ".LATEST_PRODUCTION;");
        patcher.replace("kafka.server.GroupCoordinatorBaseRequestTest", "isUnstableApiEnabled", "return false;");

        // Otherwise every cluster gets certificates.
        patcher.replaceCalls(KIT + "KafkaClusterTestKit$Builder", ".*createSslConfig", """
                if ((brokerSecurityProtocol + controllerSecurityProtocol).contains("SSL")) $_ = $proceed();
                else $_ = new java.util.HashMap();""");
    }
}
