import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The parts that the Java examples share. Each has one mistake, unless it is started with --fixed. */
final class Common {
    static boolean isFixed(String[] arguments) {
        return List.of(arguments).contains("--fixed");
    }

    static Properties settings(String clientId, Map<String, Object> overrides) {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("client.id", clientId);
        for (String part : List.of("key", "value")) {
            settings.put(part + ".serializer", StringSerializer.class);
            settings.put(part + ".deserializer", StringDeserializer.class);
        }
        settings.putAll(overrides);
        return settings;
    }

    static void process(String id) {
        try {
            Files.writeString(Path.of("processed.txt"), id + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
