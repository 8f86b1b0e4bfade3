package upstream.runner;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;

/** Reads a list from the class path, without its comments and empty lines. */
final class Lists {
    static List<String> read(String name) throws IOException {
        try (var file = ClassLoader.getSystemResourceAsStream(name)) {
            String text = new String(file.readAllBytes(), StandardCharsets.UTF_8);
            return text.lines().filter(line -> !line.isBlank() && !line.startsWith("#")).toList();
        }
    }
}
