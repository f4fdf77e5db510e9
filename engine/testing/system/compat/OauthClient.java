// Kafka's Java client with OAUTHBEARER and client credentials; oauth.py runs it.
// Arguments: ADDRESS TOKEN_URL SECRET CLIENT_ID SECONDS INVALID_CLIENT_ID...

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class OauthClient {
    static final String PACKAGE = "org.apache.kafka.common.security.oauthbearer.";

    static Map<String, Object> settings(String[] args, String clientId) {
        var settings = new HashMap<String, Object>();
        settings.put("bootstrap.servers", args[0]);
        settings.put("security.protocol", "SASL_PLAINTEXT");
        settings.put("sasl.mechanism", "OAUTHBEARER");
        settings.put("sasl.oauthbearer.token.endpoint.url", args[1]);
        settings.put("sasl.login.callback.handler.class", PACKAGE + "OAuthBearerLoginCallbackHandler");
        settings.put("sasl.jaas.config", PACKAGE + "OAuthBearerLoginModule required clientId=\""
                + clientId + "\" clientSecret=\"" + args[2] + "\";");
        // The tokens last for seconds.
        settings.put("sasl.login.refresh.window.factor", "0.5");
        return settings;
    }

    static void require(boolean condition, String failure) {
        if (!condition) {
            throw new AssertionError(failure);
        }
    }

    static double metric(KafkaProducer<?, ?> producer, String name) {
        return producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals(name))
                .mapToDouble(metric -> (double) metric.metricValue())
                .sum();
    }

    /** A producer re-authenticates on its connection, and a consumer reads all of its records. */
    static void isServed(String[] args) throws Exception {
        var settings = settings(args, args[3]);
        var partition = new TopicPartition(args[3], 0);
        int sent = 0;
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            int least = 10 * Integer.parseInt(args[4]);
            for (; sent < least || metric(producer, "successful-reauthentication-total") < 2; sent++) {
                require(sent < 1000, "the producer never re-authenticated");
                producer.send(new ProducerRecord<>(partition.topic(), "x")).get();
                Thread.sleep(100);
            }
            require(metric(producer, "failed-reauthentication-total") == 0, "re-authentication failed");
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            int received = 0;
            for (int polls = 0; received < sent && polls < 120; polls++) {
                received += consumer.poll(Duration.ofSeconds(1)).count();
            }
            require(received == sent, "read " + received + " of " + sent + " records");
        }
    }

    static void isRejected(String[] args, String clientId) throws Exception {
        try (var admin = Admin.create(settings(args, clientId))) {
            admin.listTopics().names().get();
            require(false, "the broker accepted the " + clientId + " token");
        } catch (ExecutionException error) {
            var cause = error.getCause();
            require(cause instanceof SaslAuthenticationException
                    && cause.getMessage().equals("{\"status\":\"invalid_token\"}"), clientId + ": " + cause);
        }
    }

    public static void main(String[] args) throws Exception {
        isServed(args);
        for (int at = 5; at < args.length; at++) {
            isRejected(args, args[at]);
        }
    }
}
