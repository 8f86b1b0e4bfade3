import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.TimeoutException;

/** Mistake: a failed commit ends the polling task, and its executor hides that. */
public class DeadPollThread {
    public static void main(String[] arguments) {
        var consumer = new KafkaConsumer<String, String>(
            Common.settings("mailer", Map.of("group.id", "mailer", "auto.offset.reset", "earliest", "enable.auto.commit", false)));
        consumer.subscribe(List.of("orders"));
        Executors.newFixedThreadPool(1).submit(() -> {
            while (true) {
                var records = consumer.poll(Duration.ofMillis(500));
                if (records.isEmpty()) {
                    continue;
                }
                records.forEach(record -> Common.process(record.key()));
                try {
                    consumer.commitSync();
                } catch (CommitFailedException | RebalanceInProgressException | TimeoutException error) {
                    if (!Common.isFixed(arguments)) {
                        throw error;
                    }
                }
            }
        });
    }
}
