import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** RateLoad CA_FILE VALUES_FILE: Java's load for tests/benches/bench/datapath/rates.rs, which describes the input and the output. */
public class RateLoad {
    static final Duration POLL = Duration.ofMillis(100);
    static final long DRAIN_NS = 2_000_000_000L;

    /** The times of a run, on the clock of {@link System#nanoTime}. */
    record Schedule(long start, long measuredFrom, long end, long perSecond) {
        long plannedTime(long number) {
            return start + number * 1_000_000_000L / perSecond;
        }

        int measuredRecords() {
            return (int) ((end - measuredFrom) * perSecond / 1_000_000_000L);
        }
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        var values = Files.readAllLines(Path.of(arguments[1])).stream().map(line -> line.getBytes(StandardCharsets.UTF_8)).toList();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", words[0], "security.protocol", "SSL",
                "ssl.truststore.type", "PEM", "ssl.truststore.location", arguments[0]);
            run(settings, words[1], values, Long.parseLong(words[2]), Long.parseLong(words[3]), Long.parseLong(words[4]));
        }
    }

    static void run(Map<String, Object> settings, String topic, List<byte[]> values, long perSecond, long warmUpMs, long measuredMs)
            throws InterruptedException {
        var compressed = new HashMap<>(settings);
        compressed.put("compression.type", "lz4");
        try (var producer = new KafkaProducer<>(compressed, new ByteArraySerializer(), new ByteArraySerializer());
                var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = producer.partitionsFor(topic).stream().map(info -> new TopicPartition(topic, info.partition())).toList();
            consumer.assign(partitions);
            consumer.endOffsets(partitions).forEach(consumer::seek);
            long start = System.nanoTime();
            long measuredFrom = start + warmUpMs * 1_000_000;
            var schedule = new Schedule(start, measuredFrom, measuredFrom + measuredMs * 1_000_000, perSecond);
            var sender = Thread.ofPlatform().start(() -> produce(producer, topic, values, schedule));
            consume(consumer, schedule);
            sender.join();
        }
        System.out.println("closed");
    }

    /** The key of a record is its planned time. */
    static void produce(KafkaProducer<byte[], byte[]> producer, String topic, List<byte[]> values, Schedule schedule) {
        for (long number = 0; ; number++) {
            long planned = schedule.plannedTime(number);
            long now = System.nanoTime();
            if (planned >= schedule.end() || now >= schedule.end() + DRAIN_NS) {
                return;
            }
            if (planned > now) {
                LockSupport.parkNanos(Math.max(planned - now, 1_000_000));
            }
            byte[] key = ByteBuffer.allocate(Long.BYTES).putLong(planned).array();
            producer.send(new ProducerRecord<>(topic, key, values.get((int) (number % values.size()))), (_, error) -> {
                if (error != null) {
                    fail(error);
                }
            });
        }
    }

    static void consume(KafkaConsumer<byte[], byte[]> consumer, Schedule schedule) {
        long[] latencies = new long[schedule.measuredRecords()];
        int count = 0;
        boolean isMeasuring = false;
        long now = System.nanoTime();
        while (count < latencies.length && now < schedule.end() + DRAIN_NS) {
            var records = consumer.poll(POLL);
            now = System.nanoTime();
            if (!isMeasuring && now >= schedule.measuredFrom()) {
                isMeasuring = true;
                System.out.println("measuring");
            }
            for (var record : records) {
                long planned = ByteBuffer.wrap(record.key()).getLong();
                if (planned >= schedule.measuredFrom() && count < latencies.length) {
                    latencies[count++] = now - planned;
                }
            }
        }
        Arrays.fill(latencies, count, latencies.length, Long.MAX_VALUE);
        Arrays.sort(latencies);
        System.out.println("result " + count + " " + quantile(latencies, 50) + " " + quantile(latencies, 99));
    }

    static double quantile(long[] sorted, int percent) {
        long latency = sorted[(int) ((long) sorted.length * percent / 100)];
        return latency == Long.MAX_VALUE ? Double.POSITIVE_INFINITY : latency / 1e6;
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
