import java.io.StringReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Reads the records of a topic, and produces them again on a fixed schedule while it consumes them.
 *
 * <p>Arguments: client properties, topic, records, records per second, transaction duration in ms.
 */
public class ReplayingClients {
    public static void main(String[] args) throws Exception {
        var settings = new Properties();
        settings.load(new StringReader(args[0]));
        String topic = args[1];
        int count = Integer.parseInt(args[2]);
        long transactionNs = Long.parseLong(args[4]) * 1_000_000;
        settings.put("group.id", topic);
        if (transactionNs > 0) {
            settings.put("transactional.id", topic);
        }
        var in = new ByteArrayDeserializer();
        var out = new ByteArraySerializer();
        try (var consumer = new KafkaConsumer<>(settings, in, in);
                var producer = new KafkaProducer<>(settings, out, out)) {
            producer.partitionsFor(topic);
            consumer.subscribe(List.of(topic));
            var records = consume(consumer, count);
            records.sort(Comparator.comparingLong(ConsumerRecord::timestamp));
            var consumed = CompletableFuture.runAsync(() -> consume(consumer, count));
            produce(producer, records, Integer.parseInt(args[3]), transactionNs);
            consumed.join();
        }
    }

    private static List<ConsumerRecord<byte[], byte[]>> consume(
            KafkaConsumer<byte[], byte[]> consumer, int count) {
        var records = new ArrayList<ConsumerRecord<byte[], byte[]>>();
        while (records.size() < count) {
            consumer.poll(Duration.ofMillis(100)).forEach(records::add);
        }
        return records;
    }

    private static void produce(KafkaProducer<byte[], byte[]> producer,
            List<ConsumerRecord<byte[], byte[]>> records, int rate, long transactionNs) {
        if (transactionNs > 0) {
            producer.initTransactions();
            producer.beginTransaction();
        }
        long due = System.nanoTime();
        long transactionStart = due;
        for (var record : records) {
            due += 1_000_000_000L / rate;
            LockSupport.parkNanos(due - System.nanoTime());
            if (transactionNs > 0 && System.nanoTime() - transactionStart >= transactionNs) {
                producer.commitTransaction();
                producer.beginTransaction();
                transactionStart = System.nanoTime();
            }
            producer.send(new ProducerRecord<>(
                    record.topic(), null, record.key(), record.value(), record.headers()));
        }
        if (transactionNs > 0) {
            producer.commitTransaction();
        }
    }
}
