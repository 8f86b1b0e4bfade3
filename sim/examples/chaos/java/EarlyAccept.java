import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;

/** Mistake: a share consumer accepts its records before it has processed them. */
public class EarlyAccept {
    public static void main(String[] arguments) {
        var consumer = new KafkaShareConsumer<String, String>(Common.settings("packer", Map.of("group.id", "packers")));
        consumer.subscribe(List.of("orders"));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(500));
            if (!Common.isFixed(arguments)) {
                consumer.commitSync();
            }
            // The next poll accepts them.
            records.forEach(record -> Common.process(record.key()));
        }
    }
}
