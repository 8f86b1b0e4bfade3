// Prints records as: ISOLATION TOPIC PARTITION OFFSET KEY VALUE TIMESTAMP HEADERS
// Usage: ReadRecords BOOTSTRAP all TOPIC...           every record, at both isolation levels
//        ReadRecords BOOTSTRAP next GROUP TOPIC COUNT  the next committed records of a group

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public class ReadRecords {
    public static void main(String[] arguments) {
        String bootstrap = arguments[0];
        if (arguments[1].equals("next")) {
            readNext(bootstrap, arguments[2], arguments[3], Integer.parseInt(arguments[4]));
            return;
        }
        for (String isolation : List.of("read_committed", "read_uncommitted")) {
            readAll(bootstrap, isolation, List.of(arguments).subList(2, arguments.length));
        }
    }

    static void readAll(String bootstrap, String isolation, List<String> topics) {
        try (var consumer = connect(bootstrap, isolation, Map.of())) {
            var partitions = topics.stream()
                .flatMap(topic -> consumer.partitionsFor(topic).stream())
                .map(info -> new TopicPartition(info.topic(), info.partition()))
                .toList();
            consumer.assign(partitions);
            consumer.endOffsets(partitions).forEach((partition, end) -> {
                while (consumer.position(partition) < end) {
                    poll(consumer, isolation);
                }
            });
        }
    }

    static void readNext(String bootstrap, String group, String topic, int count) {
        Map<String, Object> properties = Map.of("group.id", group, "max.poll.records", 1);
        try (var consumer = connect(bootstrap, "read_committed", properties)) {
            consumer.subscribe(List.of(topic));
            while (count > 0) {
                count -= poll(consumer, "read_committed");
            }
            consumer.commitSync();
        }
    }

    static KafkaConsumer<String, String> connect(
            String bootstrap, String isolation, Map<String, Object> more) {
        var properties = new HashMap<>(more);
        properties.put("bootstrap.servers", bootstrap);
        properties.put("isolation.level", isolation);
        properties.put("auto.offset.reset", "earliest");
        properties.put("enable.auto.commit", false);
        properties.put("fetch.max.wait.ms", 50);
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    static int poll(KafkaConsumer<String, String> consumer, String isolation) {
        var records = consumer.poll(Duration.ofMillis(100));
        for (var record : records) {
            var headers = new StringJoiner(",");
            for (var header : record.headers()) {
                headers.add(header.key() + "=" + new String(header.value()));
            }
            System.out.println(String.format("%s %s %s %s %s %s %s %s", isolation, record.topic(),
                record.partition(), record.offset(), Objects.toString(record.key(), "NULL"),
                Objects.toString(record.value(), "NULL"), record.timestamp(), headers));
        }
        return records.count();
    }
}
