import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Consumers BOOTSTRAP: hosts the Java consumers of all workloads, because starting a JVM takes
 * seconds of CPU time. It prints "listening ADDRESS".
 *
 * <p>Each connection controls one consumer. It sends the line "CLIENT_ID TOPIC [GROUP]", receives
 * "PARTITION OFFSET" for each record, and shuts down its output to close the consumer.
 */
public class Consumers {
    static String bootstrap;

    public static void main(String[] arguments) throws IOException {
        bootstrap = arguments[0];
        try (var consumer = create("warm-up", "warm-up")) {
            consumer.listTopics();
        }
        var server = new ServerSocket(0, 1000, InetAddress.getByName("127.0.0.1"));
        System.out.println("listening 127.0.0.1:" + server.getLocalPort());
        while (true) {
            var control = server.accept();
            new Thread(() -> serve(control)).start();
        }
    }

    static void serve(Socket control) {
        try (control) {
            var input = new Scanner(control.getInputStream());
            var output = new PrintStream(control.getOutputStream());
            String[] words = input.nextLine().split(" ");
            var inputReader = new Thread(input::hasNextLine);
            inputReader.start();
            try {
                consume(words[0], words[1], words.length > 2 ? words[2] : null, inputReader, output);
            } catch (RuntimeException | OutOfMemoryError error) {
                output.println(error);
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static void consume(String clientId, String topic, String group, Thread inputReader, PrintStream output) {
        var consumer = create(clientId, group);
        try {
            if (group == null) {
                var partitions = consumer.partitionsFor(topic).stream();
                consumer.assign(partitions.map(info -> new TopicPartition(topic, info.partition())).toList());
            } else {
                consumer.subscribe(List.of(topic));
            }
            while (inputReader.isAlive()) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    output.println(record.partition() + " " + record.offset());
                }
            }
        } finally {
            // A member must leave its group. Any other consumer would only wait for its last fetch.
            consumer.close(CloseOptions.timeout(Duration.ofSeconds(group == null ? 0 : 30)));
        }
    }

    static KafkaConsumer<byte[], byte[]> create(String clientId, String group) {
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("client.id", clientId);
        settings.put("auto.offset.reset", "earliest");
        if (group != null) {
            settings.put("group.id", group);
        }
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }
}
