package upstream.runner;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** A row of classes.txt: one of Kafka's test classes, and its method in the sample. */
public record TestClass(String name, String sampleMethod) {
    public static List<TestClass> readAll() throws IOException {
        return Files.readAllLines(Path.of("tests/upstream/classes.txt")).stream()
                .filter(line -> !line.isBlank() && !line.startsWith("#"))
                .map(line -> line.split(" +"))
                .map(fields -> new TestClass(fields[0], fields[1]))
                .toList();
    }
}
