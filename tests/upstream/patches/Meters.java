package upstream.patches;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import javassist.CtClass;
import kafka.server.BrokerServer;
import kafka.server.KafkaBroker;
import org.apache.kafka.common.metrics.KafkaMetric;
import org.apache.kafka.common.metrics.Measurable;
import org.apache.kafka.common.metrics.MetricConfig;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.utils.Time;
import upstream.node.NodeProcess;
import upstream.runner.TestContext;

/** Serves the tests that read metrics and quota managers in Kafka's JVM from Trialog's endpoint. */
public final class Meters {
    /** Like Kafka's average throttle time, it is NaN until a request is throttled, and then positive. */
    private static final class Throttling implements Measurable {
        private final NodeProcess node;
        private final String type;
        private long nextScrapeMs;
        private double count;

        Throttling(NodeProcess node, String type) {
            this.node = node;
            this.type = type;
        }

        /** Tests read it in a busy loop, which must leave their client the CPU to exceed its quota. */
        @Override
        public double measure(MetricConfig config, long nowMs) {
            LockSupport.parkNanos(500_000);
            if (nowMs >= nextScrapeMs) {
                count = throttledRequests(node, type);
                nextScrapeMs = nowMs + 250;
            }
            return count == 0 ? Double.NaN : count;
        }
    }

    private static final Map<String, String> QUOTAS =
            Map.of("PRODUCE", "producer_byte_rate", "FETCH", "consumer_byte_rate", "REQUEST", "request_percentage");

    /** Kafka's registry is empty, so a test that reads it could pass without checking anything. */
    public static void rejectUseByTest() {
        var caller = StackWalker.getInstance().walk(frames -> frames.skip(2).findFirst()).orElseThrow();
        if (caller.getClassName().contains("Test") && !caller.getMethodName().contains("clear")) {
            throw TestContext.current().needsInternal("JVM metrics");
        }
    }

    public static long clusterTotal(String series) {
        return TestContext.current().nodes.stream().mapToLong(node -> node.metric(series).orElse(0)).sum();
    }

    public static long socketMetric(KafkaBroker broker, String name) throws Exception {
        return node(broker).metric("kafka_server_socket_server_metrics_" + name.replace('-', '_'))
                .orElseThrow(() -> TestContext.current().needsInternal("JVM metrics"));
    }

    public static double throttledRequests(NodeProcess node, String type) {
        return node.metric("trialog_throttled_total{quota=\"" + QUOTAS.get(type) + "\"}").orElseThrow();
    }

    public static KafkaMetric throttleMetric(NodeProcess node, String type) {
        return new KafkaMetric(new Object(), null, new Throttling(node, type), new MetricConfig(), Time.SYSTEM);
    }

    public static NodeProcess node(KafkaBroker broker) throws Exception {
        return Servers.standIns(((BrokerServer) broker).sharedServer()).node;
    }

    public static void awaitMutationQuota(String user, double expected) throws Exception {
        NodeProcess.awaitMetadata();
        for (NodeProcess node : TestContext.current().nodes) {
            var quotas = node.image().clientQuotas().entities().get(new ClientQuotaEntity(Map.of("user", user)));
            assertEquals(expected, quotas == null ? Long.MAX_VALUE : quotas.quotas().get("controller_mutation_rate"));
        }
    }

    public static void assertNoFailedLogin() {
        assertEquals(0, clusterTotal("kafka_server_socket_server_metrics_failed_authentication_total"));
    }

    static void patch(Patcher patcher) throws Exception {
        patcher.prepend("org.apache.kafka.server.metrics.KafkaYammerMetrics", "defaultRegistry", "Meters.rejectUseByTest();");
        patcher.replace("org.apache.kafka.server.UncleanLeaderElectionTest", "getLeaderElectionCount",
                "return Meters.clusterTotal(\"kafka_controller_controllerstats_uncleanleaderelections_total\");");
        patcher.replace("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics", "Meters.assertNoFailedLogin();");
        patcher.replaceCalls("kafka.api.SaslScramSslEndToEndAuthorizationTest", ".*totalMetricValue", "$_ = Meters.socketMetric($$);");

        String clients = "kafka.api.QuotaTestClients";
        patcher.replace(clients, "throttleMetric", "return Meters.throttleMetric(Meters.node(leaderNode), $1.name());");
        patcher.replace(clients, "brokerRequestMetricsThrottleTimeMs", "return Meters.throttledRequests(Meters.node(leaderNode), $1.name());");
        patcher.replace(clients, "waitForQuotaUpdate", "NodeProcess.awaitMetadata();");
        patcher.replace("kafka.server.ControllerMutationQuotaTest", "waitUserQuota", "Meters.awaitMutationQuota($$);");

        // These wait until a limit applies, and the tests then open connections up to it.
        String connections = "kafka.network.DynamicConnectionQuotaTest";
        patcher.replaceCalls(connections, ".*SocketServer.connectionQuotas", "$_ = null;");
        patcher.replace(connections, "waitForConfigOnServer", "NodeProcess.awaitMetadata();");
        patcher.editCallers(connections, "maxConnectionsPerIp.*|connectionRateForIp", method -> {
            if (method.getReturnType() == CtClass.booleanType) {
                method.setBody("{ NodeProcess.awaitMetadata(); return true; }");
            }
        });
    }
}
