import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.TimeoutException;

/** Skips the orders that it has seen. Mistake: it remembers an id before its invoice is written. */
public class SeenFirst {
    public static void main(String[] arguments) throws Exception {
        var file = Files.write(Path.of("seen.txt"), List.of(), StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        var seen = new HashSet<>(Files.readAllLines(file));
        var producer = new KafkaProducer<String, String>(Common.settings("invoicer", Map.of()));
        var consumer = new KafkaConsumer<String, String>(
            Common.settings("biller", Map.of("group.id", "billing", "auto.offset.reset", "earliest", "enable.auto.commit", false)));
        consumer.subscribe(List.of("orders"));
        while (true) {
            Thread.sleep(500);
            var ids = new LinkedHashSet<String>();
            consumer.poll(Duration.ofMillis(500)).forEach(record -> ids.add(record.key()));
            ids.removeIf(id -> !seen.add(id));
            if (!Common.isFixed(arguments)) {
                Files.write(file, ids, StandardOpenOption.APPEND);
            }
            for (String id : ids) {
                producer.send(new ProducerRecord<>("invoices", id, "one apple")).get();
            }
            if (Common.isFixed(arguments)) {
                Files.write(file, ids, StandardOpenOption.APPEND);
            }
            try {
                consumer.commitSync();
            } catch (CommitFailedException | RebalanceInProgressException | TimeoutException error) {
                System.err.println("the group will repeat some records: " + error);
            }
        }
    }
}
