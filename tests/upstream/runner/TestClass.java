package upstream.runner;

import java.io.IOException;
import java.util.List;

/** A row of classes.txt: one of Kafka's test classes, and its method in the sample. */
public record TestClass(String name, String sampleMethod) {
    public static List<TestClass> readAll() throws IOException {
        return Lists.read("classes.txt").stream()
                .map(line -> line.split(" +"))
                .map(fields -> new TestClass(fields[0], fields[1]))
                .toList();
    }
}
