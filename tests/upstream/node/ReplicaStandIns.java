package upstream.node;

import java.io.File;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import kafka.cluster.Partition;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsPartition;
import org.apache.kafka.common.message.ListOffsetsRequestData.ListOffsetsTopic;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.requests.ListOffsetsResponse;
import org.apache.kafka.server.IntegrationTestUtils;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** Read-only stand-ins for the logs and partitions of a broker. */
record ReplicaStandIns(NodeProcess node, KafkaConfig config) {
    Optional<UnifiedLog> log(TopicPartition partition) {
        var found = config.logDirs().stream().map(parent -> new File(parent, partition.toString())).filter(File::exists).findFirst();
        return found.map(File::getAbsoluteFile).map(directory -> Proxies.of(UnifiedLog.class, (method, returnType, args) -> switch (method) {
            case "dir" -> directory;
            case "parentDir" -> directory.getParent();
            case "numberOfSegments" -> LogFiles.segments(directory).length;
            case "logStartOffset" -> logStartOffset(partition);
            case "logEndOffset" -> LogFiles.batches(directory).stream().mapToLong(RecordBatch::nextOffset).max().orElse(0);
            default -> Proxies.UNSUPPORTED;
        }));
    }

    Optional<Partition> partition(TopicPartition partition) throws IOException {
        var topic = node.image().topics().getTopic(partition.topic());
        var state = topic == null ? null : topic.partitions().get(partition.partition());
        if (state == null || !node.isRunning()) {
            return Optional.empty();
        }
        boolean isLeader = state.leader == config.nodeId();
        return log(partition).map(log -> Proxies.of(Partition.class, (method, returnType, args) -> switch (method) {
            case "leaderLogIfLocal" -> isLeader ? Optional.of(log) : Optional.empty();
            case "isLeader" -> isLeader;
            case "leaderReplicaIdOpt" -> Optional.of(state.leader);
            case "getLeaderEpoch" -> state.leaderEpoch;
            default -> Proxies.UNSUPPORTED;
        }));
    }

    /** Followers also respond to the debugging replica id. */
    private long logStartOffset(TopicPartition partition) throws IOException {
        var earliest = new ListOffsetsPartition().setPartitionIndex(partition.partition()).setTimestamp(ListOffsetsRequest.EARLIEST_TIMESTAMP);
        var request = ListOffsetsRequest.Builder.forReplica(ApiKeys.LIST_OFFSETS.latestVersion(false), ListOffsetsRequest.DEBUGGING_REPLICA_ID)
                .setTargetTimes(List.of(new ListOffsetsTopic().setName(partition.topic()).setPartitions(List.of(earliest))));
        ListOffsetsResponse response = IntegrationTestUtils.connectAndReceive(request.build(), node.listeners.firstPort());
        return response.topics().get(0).partitions().get(0).offset();
    }
}
