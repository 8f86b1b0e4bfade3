package upstream.node;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;

/** Reads the segments of a running node with Kafka's classes. */
final class LogFiles {
    static File[] segments(File directory) {
        File[] segments = Objects.requireNonNullElse(directory.listFiles((parent, name) -> name.endsWith(".log")), new File[0]);
        Arrays.sort(segments);
        return segments;
    }

    static List<RecordBatch> batches(File directory) throws IOException {
        var batches = new ArrayList<RecordBatch>();
        try {
            for (File segment : segments(directory)) {
                MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(segment.toPath()))).batches().forEach(batches::add);
            }
        } catch (KafkaException | NoSuchFileException changing) {
            // The node is writing or deleting this segment. Tests poll, and see the result later.
        }
        return batches;
    }

    static MetadataImage replay(MetadataImage image, List<RecordBatch> batches) {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        long lastOffset = image.offset();
        for (RecordBatch batch : batches) {
            lastOffset = batch.lastOffset();
            if (batch.isControlBatch()) {
                continue;
            }
            for (var record : batch) {
                var message = MetadataRecordSerde.INSTANCE.read(new ByteBufferAccessor(record.value()), record.valueSize()).message();
                if (!message.getClass().getName().endsWith("TransactionRecord")) {
                    delta.replay(message);
                }
            }
        }
        return delta.apply(new MetadataProvenance(lastOffset, 0, 0, true));
    }
}
