import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.kafka.server.log.remote.storage.*;

/** A store plugin for Apache Kafka, which ships none: a directory with the object layout that Trialog uses. */
public class DirectoryStorage implements RemoteStorageManager {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<IndexType, String> NAMES = Map.of(IndexType.OFFSET, "offset", IndexType.TIMESTAMP, "timestamp",
            IndexType.PRODUCER_SNAPSHOT, "producerSnapshot", IndexType.LEADER_EPOCH, "leaderEpoch", IndexType.TRANSACTION, "transaction");
    private Path root;

    public void configure(Map<String, ?> configs) {
        root = Path.of((String) configs.get("root"));
    }

    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(RemoteLogSegmentMetadata segment, LogSegmentData data)
            throws RemoteStorageException {
        return io(() -> {
            var files = new EnumMap<IndexType, byte[]>(IndexType.class);
            files.put(IndexType.OFFSET, Files.readAllBytes(data.offsetIndex()));
            files.put(IndexType.TIMESTAMP, Files.readAllBytes(data.timeIndex()));
            files.put(IndexType.PRODUCER_SNAPSHOT, Files.readAllBytes(data.producerSnapshotIndex()));
            files.put(IndexType.LEADER_EPOCH, data.leaderEpochIndex().array());
            if (data.transactionIndex().isPresent()) {
                files.put(IndexType.TRANSACTION, Files.readAllBytes(data.transactionIndex().get()));
            }
            var manifest = JSON.createObjectNode().put("version", "1").put("compression", false);
            var entries = manifest.putObject("segmentIndexes");
            var indexes = new ByteArrayOutputStream();
            files.forEach((type, file) -> {
                entries.putObject(NAMES.get(type)).put("position", indexes.size()).put("size", file.length);
                indexes.writeBytes(file);
            });
            Files.createDirectories(path(segment, "log").getParent());
            Files.copy(data.logSegment(), path(segment, "log"));
            Files.write(path(segment, "indexes"), indexes.toByteArray());
            Files.writeString(path(segment, "rsm-manifest"), manifest.toString());
            return Optional.empty();
        });
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) throws RemoteStorageException {
        return fetchLogSegment(segment, start, segment.segmentSizeInBytes() - 1);
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last) throws RemoteStorageException {
        return read(path(segment, "log"), start, last + 1 - start);
    }

    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        var entry = io(() -> JSON.readTree(path(segment, "rsm-manifest").toFile())).path("segmentIndexes").path(NAMES.get(type));
        return read(path(segment, "indexes"), entry.path("position").asInt(), entry.path("size").asInt());
    }

    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) throws RemoteStorageException {
        for (String suffix : List.of("rsm-manifest", "indexes", "log")) {
            io(() -> Files.deleteIfExists(path(segment, suffix)));
        }
    }

    public void close() {}

    private Path path(RemoteLogSegmentMetadata segment, String suffix) {
        var of = segment.topicIdPartition();
        return root.resolve(String.format("%s-%s/%d/%020d-%s.%s", of.topic(), of.topicId(), of.partition(), segment.startOffset(),
                segment.remoteLogSegmentId().id(), suffix));
    }

    private static InputStream read(Path file, int start, int length) throws RemoteStorageException {
        return io(() -> new ByteArrayInputStream(Files.readAllBytes(file), start, length));
    }

    private static <T> T io(Callable<T> call) throws RemoteStorageException {
        try {
            return call.call();
        } catch (Exception error) {
            throw new RemoteStorageException(error);
        }
    }
}
