// Writes overlapping transactions to the topics, with one producer for each compression type, until
// stdin is closed. The header "outcome" says whether a record's transaction is to commit or abort.
// Prints "round N" when each producer has ended another one.
// While the file PAUSE exists, it prints "paused" and leaves the transactions of one round open.
// Usage: TransactionLoad BOOTSTRAP PAUSE TOPIC...

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

public class TransactionLoad {
    static final List<String> CODECS = List.of("none", "gzip", "snappy", "lz4", "zstd");

    public static void main(String[] arguments) throws Exception {
        var pause = Path.of(arguments[1]);
        var topics = List.of(arguments).subList(2, arguments.length);
        var input = new FutureTask<>(System.in::readAllBytes);
        new Thread(input).start();
        int round = 0;
        while (true) {
            var producers = CODECS.stream().map(codec -> connect(arguments[0], codec)).toList();
            try {
                producers.forEach(KafkaProducer::initTransactions);
                do {
                    writeRound(producers, topics, round);
                    while (Files.exists(pause)) {
                        System.out.println("paused");
                        Thread.sleep(100);
                    }
                    endRound(producers, round);
                    System.out.println("round " + round++);
                    Thread.sleep(100);
                } while (!input.isDone());
                return;
            } catch (KafkaException error) {
                // New producers repeat the round, so a failed commit is never a key's last write.
                error.printStackTrace();
            } finally {
                producers.forEach(producer -> producer.close(Duration.ZERO));
            }
        }
    }

    static KafkaProducer<String, String> connect(String bootstrap, String codec) {
        Map<String, Object> properties = Map.of(
            "bootstrap.servers", bootstrap, "transactional.id", codec, "compression.type", codec);
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    static void writeRound(
            List<KafkaProducer<String, String>> producers, List<String> topics, int round) {
        int first = round * producers.size();
        for (int index = 0; index < producers.size(); index++) {
            write(producers.get(index), topics, first + index);
        }
        producers.forEach(KafkaProducer::flush);
    }

    static void endRound(List<KafkaProducer<String, String>> producers, int round) {
        int first = round * producers.size();
        for (int index = 0; index < producers.size(); index++) {
            if (commits(first + index)) {
                producers.get(index).commitTransaction();
            } else {
                producers.get(index).abortTransaction();
            }
        }
    }

    static void write(
            KafkaProducer<String, String> producer, List<String> topics, int transaction) {
        byte[] outcome = (commits(transaction) ? "commit" : "abort").getBytes();
        producer.beginTransaction();
        for (int number = transaction * 6; number < (transaction + 1) * 6; number++) {
            // A key that never repeats keeps a part of its batch from the cleaner.
            String key = number % 25 == 0 ? "unique" + number : "key" + number % 41;
            String value = number % 7 == 0 ? null : "value" + number;
            for (String topic : topics) {
                var record = new ProducerRecord<>(topic, key, value);
                record.headers().add("outcome", outcome);
                producer.send(record);
            }
        }
    }

    static boolean commits(int transaction) {
        return transaction % 3 != 1;
    }
}
