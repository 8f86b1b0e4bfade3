package upstream.node;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import kafka.server.SharedServer;
import org.apache.kafka.common.config.types.Password;
import upstream.patches.Logins;

/** Translates a test's KafkaConfig into the properties of a Trialog node. */
final class NodeProperties {
    static Map<String, String> of(SharedServer server) throws IOException {
        var properties = new TreeMap<String, String>();
        server.brokerConfig().originals().forEach((key, value) -> {
            if (value != null) {
                properties.put(key, text(value));
            }
        });
        Logins.adapt(properties);
        // Tests that switch the share state off leave its topic at three replicas. Trialog always stores it.
        if (properties.getOrDefault("group.share.persister.class.name", "default").matches("|.*NoOp.*")) {
            for (String key : List.of("replication.factor", "min.isr", "num.partitions")) {
                properties.putIfAbsent("share.coordinator.state.topic." + key, "1");
            }
        }
        // Tests rely on Kafka's defaults, which are less safe.
        properties.putIfAbsent("default.replication.factor", "1");
        properties.putIfAbsent("min.insync.replicas", "1");
        // Tests let records expire by giving them old timestamps.
        properties.putIfAbsent("trialog.retention.from.arrival", "false");
        // A directory replaces the plugins of tiered storage.
        properties.remove("remote.log.metadata.manager.class.name");
        properties.remove("remote.log.storage.manager.class.name");
        if ("true".equals(properties.get("remote.log.storage.system.enable"))) {
            Path store = Path.of(System.getProperty("java.io.tmpdir"), "remote-" + server.clusterId());
            properties.put("trialog.remote.url", "file://" + Files.createDirectories(store));
        }
        // The Scala harness leaves a controller at the default, which all tests would share.
        if (!properties.containsKey("log.dir")) {
            properties.putIfAbsent("log.dirs", server.brokerConfig().metadataLogDir());
        }
        return properties;
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> list) {
            return String.join(",", list.stream().map(NodeProperties::text).toList());
        }
        return value.toString();
    }
}
