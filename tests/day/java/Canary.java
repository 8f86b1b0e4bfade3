import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * Canary BOOTSTRAP RECORDS_PER_SECOND: writes, reads and commits. It stops writing when its input closes.
 *
 * <p>Each line of output is "canary EVENT MICROSECONDS DETAILS". Records are sent on a fixed
 * schedule, and their latency counts from when they were due, so a stall delays many samples.
 */
public class Canary {
    static final String NAME = "canary";
    static final long COMMIT_INTERVAL_NANOS = 500_000_000;
    static volatile boolean isStopping;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        new Thread(() -> produce(arguments[0], 1_000_000_000 / Long.parseLong(arguments[1]))).start();
        new Thread(() -> consume(arguments[0])).start();
        System.in.readAllBytes();
        isStopping = true;
    }

    static void produce(String bootstrap, long intervalNanos) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "client.id", NAME);
        try (var producer = new KafkaProducer<>(settings, new LongSerializer(), new LongSerializer())) {
            producer.partitionsFor(NAME);
            long start = System.nanoTime();
            for (long id = 0; !isStopping; id++) {
                long due = start + id * intervalNanos;
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                send(producer, id, due);
            }
        }
        report("flushed", System.nanoTime(), "");
    }

    static void send(KafkaProducer<Long, Long> producer, long id, long due) {
        report("sent", due, id);
        producer.send(new ProducerRecord<>(NAME, id, due), (written, error) -> {
            if (error == null) {
                report("written", due, id + " " + written.partition() + " " + written.offset());
            } else {
                report("write-failed", due, id + " " + error);
            }
        });
    }

    static void consume(String bootstrap) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "client.id", NAME,
            "group.id", NAME, "auto.offset.reset", "earliest", "enable.auto.commit", false);
        var consumer = new KafkaConsumer<>(settings, new LongDeserializer(), new LongDeserializer());
        consumer.subscribe(List.of(NAME));
        var uncommitted = new HashMap<TopicPartition, OffsetAndMetadata>();
        long nextCommit = System.nanoTime();
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            for (var record : records) {
                report("read", record.value(), record.key());
            }
            uncommitted.putAll(records.nextOffsets());
            if (!uncommitted.isEmpty() && System.nanoTime() >= nextCommit) {
                commit(consumer, uncommitted);
                uncommitted.clear();
                nextCommit = System.nanoTime() + COMMIT_INTERVAL_NANOS;
            }
        }
    }

    /** A slow commit delays the next records, as it does in most applications. */
    static void commit(KafkaConsumer<Long, Long> consumer, Map<TopicPartition, OffsetAndMetadata> offsets) {
        long start = System.nanoTime();
        try {
            consumer.commitSync(offsets);
            report("committed", start, "");
            offsets.forEach((key, value) -> report("offset", start, key.partition() + " " + value.offset()));
        } catch (KafkaException error) {
            report("commit-failed", start, error);
        }
    }

    static void report(String event, long startNanos, Object details) {
        long micros = (System.nanoTime() - startNanos) / 1000;
        System.out.println(NAME + " " + event + " " + micros + " " + details);
    }
}
