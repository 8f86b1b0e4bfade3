import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;

/**
 * Books a shipment for each order over HTTP, unless the carrier lists one already.
 *
 * <p>Mistake: it relies on that check, and sends no idempotency key. A booking that has timed out
 * can reach the carrier after the check.
 *
 * <p>Usage: Shipments URL [--fixed]
 */
final class Shipments {
    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    void main(String[] arguments) throws InterruptedException {
        boolean isFixed = List.of(arguments).contains("--fixed");
        var consumer = Orders.subscribe("shipments");
        while (true) {
            var batch = consumer.poll(Duration.ofSeconds(1));
            for (var record : batch) {
                while (!tryToBook(arguments[0], record.key(), isFixed)) {
                    Thread.sleep(200);
                }
            }
            if (!batch.isEmpty()) {
                consumer.commitAsync();
            }
        }
    }

    private boolean tryToBook(String url, String order, boolean isFixed) throws InterruptedException {
        var booking = HttpRequest.newBuilder(URI.create(url)).POST(HttpRequest.BodyPublishers.ofString(order));
        if (isFixed) {
            booking.header("Idempotency-Key", "order-" + order);
        }
        try {
            if (send(HttpRequest.newBuilder(URI.create(url))).lines().noneMatch(order::equals)) {
                send(booking);
            }
            return true;
        } catch (IOException error) {
            System.err.println("retrying order " + order + ": " + error);
            return false;
        }
    }

    private String send(HttpRequest.Builder request) throws IOException, InterruptedException {
        var response = http.send(request.timeout(Duration.ofSeconds(1)).build(), BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException("status " + response.statusCode());
        }
        return response.body();
    }
}
