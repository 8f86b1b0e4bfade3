import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Main {
    public static void main(String[] arguments) throws InterruptedException {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS")));
        if (arguments[0].equals("produce")) {
            produce(settings, Integer.parseInt(arguments[2]));
        } else {
            if (arguments[1].equals("safest")) settings.put("auto.offset.reset", "earliest");
            consume(settings);
        }
    }

    /** The producer's defaults are also its safest settings. */
    static void produce(Map<String, Object> settings, int seconds) throws InterruptedException {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor("orders");
            long end = System.currentTimeMillis() + 1000L * seconds;
            for (int id = 0; System.currentTimeMillis() < end; id++) {
                var record = new ProducerRecord<>("orders", "" + id % 8, "" + id);
                producer.send(record, (sent, error) -> System.out.println(record.value() + (error == null ? " ok" : " failed " + error)));
                if (id % 5 == 4) Thread.sleep(100);
            }
        }
    }

    static void consume(Map<String, Object> settings) throws InterruptedException {
        settings.put("group.id", "billing");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                Thread.sleep(100);
                System.out.println(record.value());
            }
        }
    }
}
