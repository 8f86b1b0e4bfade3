import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecords;

/**
 * Stores each batch of orders in PostgreSQL, and commits its offsets only if that has succeeded.
 *
 * <p>Mistake: it expects the next poll to return a batch that has failed. But the consumer's
 * position has moved on, and the next commit includes that batch.
 *
 * <p>Usage: Archive JDBC_URL [--fixed]
 */
final class Archive {
    private Connection connection;

    void main(String[] arguments) throws InterruptedException {
        boolean isFixed = List.of(arguments).contains("--fixed");
        var consumer = Orders.subscribe("archive");
        while (true) {
            var batch = consumer.poll(Duration.ofSeconds(1));
            if (batch.isEmpty()) {
                continue;
            }
            try {
                store(arguments[0], batch);
                consumer.commitAsync();
            } catch (SQLException error) {
                System.err.println("not committing this batch: " + error.getMessage());
                if (isFixed) {
                    for (var partition : batch.partitions()) {
                        consumer.seek(partition, batch.records(partition).getFirst().offset());
                    }
                }
                Thread.sleep(500);
            }
        }
    }

    private void store(String url, ConsumerRecords<String, String> batch) throws SQLException {
        if (connection == null || connection.isClosed()) {
            connection = DriverManager.getConnection(url);
            connection.setAutoCommit(false);
        }
        try (var insert = connection.prepareStatement("INSERT INTO orders VALUES (?) ON CONFLICT DO NOTHING")) {
            for (var record : batch) {
                insert.setString(1, record.key());
                insert.addBatch();
            }
            insert.executeBatch();
            connection.commit();
        } catch (SQLException error) {
            connection.close();
            throw error;
        }
    }
}
