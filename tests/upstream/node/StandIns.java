package upstream.node;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static upstream.node.Proxies.UNSUPPORTED;

import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.server.common.KRaftVersion;
import upstream.runner.TestContext;

/**
 * Stands in for a server and the components on which tests wait. What it reports about the node's
 * state comes from the node's files, metrics and responses. Any other call fails the test.
 */
public final class StandIns {
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(30);

    public final NodeProcess node;
    private final KafkaConfig config;
    private final ReplicaStandIns replicas;
    /** The started ones among the node's BrokerServer and ControllerServer. */
    private final Set<Object> roles = ConcurrentHashMap.newKeySet();

    public StandIns(SharedServer server) throws IOException {
        node = new NodeProcess(server);
        config = server.brokerConfig();
        replicas = new ReplicaStandIns(node, config);
    }

    public Object callServer(Object role, String method, Class<?> returnType, Object[] args) throws Exception {
        return switch (method) {
            case "startup" -> {
                start(role);
                yield null;
            }
            case "shutdown" -> {
                stop(role, args.length == 0 ? STOP_TIMEOUT : Collections.min(List.of(STOP_TIMEOUT, (Duration) args[0])));
                yield null;
            }
            case "awaitShutdown" -> null;
            case "isShutdown" -> !roles.contains(role);
            case "brokerState" -> roles.contains(role) ? BrokerState.RUNNING : BrokerState.NOT_RUNNING;
            default -> Proxies.supported(role.getClass(), method, callComponent(method, returnType, args));
        };
    }

    private void start(Object role) throws Exception {
        roles.add(role);
        if (role instanceof ControllerServer controller) {
            node.start("/livez");
            controller.socketServerFirstBoundPortFuture().complete(node.listeners.firstPort());
        } else {
            node.start("/readyz");
        }
    }

    private void stop(Object role, Duration timeout) throws InterruptedException {
        if (!roles.remove(role)) {
            return;
        }
        boolean isTeardown = Thread.currentThread().getName().startsWith("kafka-cluster-test-kit");
        if (roles.isEmpty()) {
            node.stop(timeout);
        } else if (!isTeardown) {
            throw TestContext.current().needsInternal("stopping one role of a combined node");
        }
    }

    /** One table serves all components, because a method's name means the same in each. */
    private Object callComponent(String method, Class<?> returnType, Object[] args) throws Exception {
        return switch (method) {
            case "socketServer", "dataPlaneRequestProcessor", "replicaManager", "logManager", "groupCoordinator", "controller",
                    "raftManager", "raftLog", "client", "loader", "lifecycleManager" -> Proxies.of(returnType, this::callComponent);
            case "metadataCache" -> Proxies.of(KRaftMetadataCache.class, this::callMetadataCache);
            case "authorizerPlugin" -> AuthorizerStandIn.plugin(node, config);

            case "config" -> returnType == KafkaConfig.class ? config : UNSUPPORTED;
            case "brokerId" -> config.nodeId();
            case "brokerEpoch" -> node.image().cluster().brokerEpoch(config.nodeId());
            case "boundPort" -> node.listeners.port(((ListenerName) args[0]).value());
            case "connectionCount" -> (int) node.metric("kafka_server_socket_server_metrics_connection_count").orElse(0);

            case "endOffset" -> returnType.getConstructor(long.class).newInstance(node.raftMetric("log_end_offset"));
            case "lastAppliedOffset" -> node.raftMetric("high_watermark") - 1;
            case "leaderAndEpoch" -> quorumLeader();
            case "isActive" -> node.raftMetric("current_state{current_state=\"leader\"}") == 1;
            case "waitForReadyBrokers" -> {
                awaitUnfencedBrokers((int) args[0]);
                yield completedFuture(null);
            }
            case "findAllTopicIds" -> completedFuture(new HashMap<>(node.image().topics().topicNameToIdView()));
            case "findTopicIds" -> completedFuture(topicIdResults());

            case "isConsumerGroupProtocolEnabled" -> config.getList("group.coordinator.rebalance.protocols").contains("consumer")
                    && node.image().features().finalizedVersions().getOrDefault("group.version", (short) 0) > 0;
            case "groupMetadataTopicConfigs" -> offsetsTopicConfigs();

            case "liveLogDirs" -> config.logDirs().stream().map(File::new).toList();
            case "getLog", "localLog" -> {
                boolean isFuture = args.length > 1 && (boolean) args[1];
                yield isFuture ? UNSUPPORTED : replicas.log((TopicPartition) args[0]);
            }
            case "localLogOrException" -> replicas.log((TopicPartition) args[0]).orElseThrow();
            case "onlinePartition" -> replicas.partition((TopicPartition) args[0]);
            default -> UNSUPPORTED;
        };
    }

    /** Tests keep the cache and poll it, so each call needs the current image. */
    private Object callMetadataCache(String name, Class<?> returnType, Object[] args) throws Exception {
        var cache = new KRaftMetadataCache(config.nodeId(), () -> KRaftVersion.KRAFT_VERSION_0);
        cache.setImage(node.image());
        for (var method : KRaftMetadataCache.class.getMethods()) {
            if (method.getName().equals(name)) {
                try {
                    return method.invoke(cache, args);
                } catch (IllegalArgumentException mismatch) {
                    // Another overload takes these arguments.
                }
            }
        }
        return UNSUPPORTED;
    }

    private LeaderAndEpoch quorumLeader() {
        int leader = (int) node.raftMetric("current_leader");
        return new LeaderAndEpoch(leader < 0 ? OptionalInt.empty() : OptionalInt.of(leader), (int) node.raftMetric("current_epoch"));
    }

    private void awaitUnfencedBrokers(int count) throws Exception {
        while (node.image().cluster().brokers().values().stream().filter(broker -> !broker.fenced()).count() < count) {
            Thread.sleep(100);
        }
    }

    private Map<String, Object> topicIdResults() throws IOException {
        var results = new HashMap<String, Object>();
        node.image().topics().topicNameToIdView().forEach((name, id) -> results.put(name, ResultOrError.of(id)));
        return results;
    }

    /** The harnesses create the offsets topic themselves, with these. */
    private Map<String, String> offsetsTopicConfigs() {
        String segmentBytes = config.getInt("offsets.topic.segment.bytes").toString();
        return Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", segmentBytes);
    }
}
