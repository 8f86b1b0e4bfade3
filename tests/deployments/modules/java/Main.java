import java.io.IOException;
import java.time.Duration;
import java.util.function.Supplier;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image with Java's module, prints its address, and stops it when stdin closes. */
public class Main {
    public static void main(String[] arguments) throws IOException {
        String replaced = arguments[0];
        var image = DockerImageName.parse(arguments[1]).asCompatibleSubstituteFor(replaced);
        if (replaced.equals("apache/kafka")) {
            var container = new KafkaContainer(image);
            serve(container, container::getBootstrapServers);
        } else {
            var container = new ConfluentKafkaContainer(image);
            serve(container, container::getBootstrapServers);
        }
    }

    static void serve(GenericContainer<?> container, Supplier<String> address) throws IOException {
        try (container) {
            // The module can run its script while a slow engine still writes it: "Text file busy".
            container.withStartupAttempts(3).withStartupTimeout(Duration.ofMinutes(2)).start();
            System.out.println(address.get());
            System.in.readAllBytes();
        }
    }
}
