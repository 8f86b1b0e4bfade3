import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

/** Mistake: it aborts the payments that are declined, but reads them with the default isolation level. */
public class DirtyRead {
    public static void main(String[] arguments) throws InterruptedException {
        String isolation = Common.isFixed(arguments) ? "read_committed" : "read_uncommitted";
        var producer = new KafkaProducer<String, String>(Common.settings("payments", Map.of("transactional.id", "payments")));
        var consumer = new KafkaConsumer<String, String>(
            Common.settings("receipts", Map.of("group.id", "receipts", "auto.offset.reset", "earliest", "isolation.level", isolation)));
        producer.initTransactions();
        consumer.subscribe(List.of("payments"));
        for (int number = 1; ; number++) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("payments", "payment-" + number, "10 EUR"));
            producer.flush();
            if (number % 5 == 0) {
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
            }
            consumer.poll(Duration.ofMillis(200)).forEach(record -> Common.process(record.key()));
            Thread.sleep(300);
        }
    }
}
