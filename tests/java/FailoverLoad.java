import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** FailoverLoad BOOTSTRAP PARTITIONS: Java's load for tests/chores/bench-failover, which describes the output. */
public class FailoverLoad {
    static final String NAME = "java";
    static final Duration POLL = Duration.ofMillis(100);
    static String bootstrap;
    static volatile boolean isStopping;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new Thread(() -> produce(Integer.parseInt(arguments[1]))).start();
        new Thread(FailoverLoad::consume).start();
        new Thread(FailoverLoad::transact).start();
        new Thread(FailoverLoad::acknowledge).start();
        System.in.readAllBytes();
        isStopping = true;
    }

    static void produce(int partitions) {
        try (var producer = producer(Map.of())) {
            for (int first = 1; !isStopping; first += 20) {
                for (int number = first; number < first + 20; number++) {
                    send(producer, "wide", number % partitions, number);
                }
                send(producer, "single", first % 3, -first);
                LockSupport.parkNanos(50_000_000);
            }
        }
        System.out.println("flushed");
    }

    static void send(KafkaProducer<String, String> producer, String topic, int partition, int number) {
        long start = System.currentTimeMillis();
        producer.send(new ProducerRecord<>(topic, partition, start, NAME, "" + number), (written, error) -> {
            if (error != null) {
                fail(error);
            }
            report("produce", start, topic + " " + number + " " + written.offset());
        });
    }

    static void consume() {
        var settings = settings(Map.of("group.id", NAME, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("wide", "single"));
        while (true) {
            for (var record : consumer.poll(POLL)) {
                if (record.key().equals(NAME)) {
                    report("consume", record.timestamp(), record.topic() + " " + record.value() + " " + record.offset());
                }
            }
        }
    }

    static void transact() {
        var producer = producer(Map.of("transactional.id", NAME));
        producer.initTransactions();
        while (!isStopping) {
            long start = System.currentTimeMillis();
            producer.beginTransaction();
            for (var partition : producer.partitionsFor("jobs")) {
                producer.send(new ProducerRecord<>("jobs", partition.partition(), NAME, ""));
            }
            producer.commitTransaction();
            report("transaction", start, "");
            LockSupport.parkNanos(POLL.toNanos());
        }
    }

    /** Reports the time between two commits of a share consumer that succeed for all their partitions. */
    static void acknowledge() {
        var settings = settings(Map.of("group.id", "workers"));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        long start = System.currentTimeMillis();
        while (!isStopping) {
            if (!consumer.poll(POLL).isEmpty() && consumer.commitSync().values().stream().allMatch(error -> error.isEmpty())) {
                report("acknowledge", start, "");
                start = System.currentTimeMillis();
            }
        }
    }

    static KafkaProducer<String, String> producer(Map<String, Object> extra) {
        return new KafkaProducer<>(settings(extra), new StringSerializer(), new StringSerializer());
    }

    static Map<String, Object> settings(Map<String, Object> extra) {
        var settings = new HashMap<>(extra);
        settings.put("bootstrap.servers", bootstrap);
        return settings;
    }

    static void report(String operation, long start, String record) {
        System.out.println(operation + " " + start + " " + System.currentTimeMillis() + " " + record);
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
