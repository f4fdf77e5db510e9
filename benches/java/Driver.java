// Drives a broker with Kafka's Java client for the comparisons of `cargo xtask bench`.
//
// One JVM serves every window, so that the client's code is compiled only once. Each line of
// standard input is a command with tab-separated KEY=VALUE fields. The driver prints `start` and
// `stop` at the edges of the measured time, and then `done` with its results or `failed`.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.Reader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Driver {
    private static final long SECOND_NS = 1_000_000_000L;
    /** A consumer that receives no record within this time fails the command. */
    private static final long SILENCE_NS = 20 * SECOND_NS;
    private static final Duration POLL = Duration.ofMillis(20);

    private final Properties command = new Properties();
    private final AtomicLong acknowledged = new AtomicLong();
    private final AtomicLong consumed = new AtomicLong();
    private final AtomicReference<Exception> sendError = new AtomicReference<>();
    /** The number of records that the consumer must receive, once the producer has stopped. */
    private volatile long expected = Long.MAX_VALUE;

    private Driver(String line) {
        for (String field : line.split("\t")) {
            String[] pair = field.split("=", 2);
            command.put(pair[0], pair[1]);
        }
    }

    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                Driver driver = new Driver(line);
                String results = switch (driver.text("command")) {
                    case "read" -> driver.read();
                    case "wait" -> driver.waitForEach();
                    default -> driver.produceAndConsume();
                };
                System.out.println("done " + results);
            } catch (Exception error) {
                error.printStackTrace();
                System.out.println("failed " + error.toString().replace('\n', ' '));
            }
        }
    }

    private String text(String key) {
        return command.getProperty(key);
    }

    private long number(String key) {
        return Long.parseLong(text(key));
    }

    private Properties connection() throws Exception {
        Properties settings = new Properties();
        if (command.containsKey("command.config")) {
            try (Reader file = Files.newBufferedReader(Path.of(text("command.config")))) {
                settings.load(file);
            }
        }
        settings.put("bootstrap.servers", text("bootstrap.servers"));
        // loadgen sends no client telemetry either.
        settings.put("enable.metrics.push", "false");
        return settings;
    }

    private KafkaProducer<byte[], byte[]> producer() throws Exception {
        Properties settings = connection();
        for (String key : List.of("linger.ms", "batch.size", "compression.type")) {
            settings.put(key, text(key));
        }
        settings.put("acks", text("acks"));
        if (command.containsKey("transaction.records")) {
            settings.put("transactional.id", text("topic"));
        } else {
            settings.put("enable.idempotence", "false");
        }
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Returns a consumer of every partition, positioned at the log start or the log end. */
    private KafkaConsumer<byte[], byte[]> consumer(boolean fromStart) throws Exception {
        Properties settings = connection();
        settings.put("auto.offset.reset", fromStart ? "earliest" : "latest");
        var consumer =
                new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        List<TopicPartition> partitions = consumer.partitionsFor(text("topic")).stream()
                .map(info -> new TopicPartition(info.topic(), info.partition()))
                .toList();
        consumer.assign(partitions);
        partitions.forEach(consumer::position);
        return consumer;
    }

    /** Reads a topic from its start as fast as possible. */
    private String read() throws Exception {
        var consumer = consumer(true);
        try {
            System.out.println("start");
            long start = System.nanoTime();
            long lastRecord = start;
            long records = 0;
            while (records < number("records")) {
                int count = consumer.poll(POLL).count();
                records += count;
                lastRecord = checkSilence(count, lastRecord);
            }
            System.out.println("stop");
            return "records=" + records + " seconds=" + (lastRecord - start) / 1e9;
        } finally {
            consumer.close();
        }
    }

    private static long checkSilence(int count, long lastRecord) {
        long now = System.nanoTime();
        if (count == 0 && now - lastRecord > SILENCE_NS) {
            throw new IllegalStateException("the consumer did not receive every record");
        }
        return count > 0 ? now : lastRecord;
    }

    /** Produces in a closed loop, in which each step waits for one record or one transaction. */
    private String waitForEach() throws Exception {
        byte[] value = new byte[(int) number("record.bytes")];
        new Random(1).nextBytes(value);
        var record = new ProducerRecord<byte[], byte[]>(text("topic"), value);
        try (var producer = producer()) {
            if (command.containsKey("transaction.records")) {
                producer.initTransactions();
            }
            long leadInEnd = System.nanoTime() + number("lead.in.ms") * 1_000_000;
            while (System.nanoTime() < leadInEnd) {
                sendAndWait(producer, record);
            }
            System.out.println("start");
            LongStream.Builder waits = LongStream.builder();
            long start = System.nanoTime();
            long stop = start + number("duration.ms") * 1_000_000;
            long now = start;
            long records = 0;
            while (now < stop) {
                long before = now;
                records += sendAndWait(producer, record);
                now = System.nanoTime();
                waits.add(now - before);
            }
            System.out.println("stop");
            long[] sorted = waits.build().sorted().toArray();
            return "acknowledged=" + records + " seconds=" + (now - start) / 1e9
                    + " p50_ms=" + percentileMs(sorted, 50) + " p99_ms=" + percentileMs(sorted, 99);
        }
    }

    /** Returns the number of records that were acknowledged or committed. */
    private long sendAndWait(KafkaProducer<byte[], byte[]> producer, ProducerRecord<byte[], byte[]> record)
            throws Exception {
        if (!command.containsKey("transaction.records")) {
            producer.send(record).get();
            return 1;
        }
        long records = number("transaction.records");
        producer.beginTransaction();
        for (long sent = 0; sent < records; sent++) {
            producer.send(record);
        }
        producer.commitTransaction();
        return records;
    }

    /** Produces on a fixed schedule, and measures latency from each record's scheduled time. */
    private String produceAndConsume() throws Exception {
        byte[] payload = new byte[1 << 20];
        new Random(1).nextBytes(payload);
        if (command.containsKey("payload")) {
            payload = Files.readAllBytes(Path.of(text("payload")));
        }
        try (var producer = producer()) {
            producer.partitionsFor(text("topic"));
            var consumer = consumer(false);
            long origin = System.nanoTime();
            long start = origin + number("lead.in.ms") * 1_000_000;
            var latencies = new FutureTask<>(() -> consume(consumer, start));
            new Thread(latencies).start();
            String counts = produce(producer, payload, origin, start);
            long[] sorted = latencies.get();
            if (sendError.get() != null) {
                throw sendError.get();
            }
            double sentBytes = producer.metrics().entrySet().stream()
                    .filter(metric -> metric.getKey().group().equals("producer-metrics"))
                    .filter(metric -> metric.getKey().name().equals("outgoing-byte-total"))
                    .mapToDouble(metric -> (Double) metric.getValue().metricValue())
                    .sum();
            return counts + " sent_bytes=" + sentBytes + " p50_ms=" + percentileMs(sorted, 50)
                    + " p99_ms=" + percentileMs(sorted, 99);
        }
    }

    /** Returns the numbers of records that were acknowledged and consumed in the measured time. */
    private String produce(
            KafkaProducer<byte[], byte[]> producer, byte[] payload, long origin, long start) {
        long stop = start + number("duration.ms") * 1_000_000;
        long rate = number("rate");
        int size = (int) number("record.bytes");
        String topic = text("topic");
        Random random = new Random(2);
        Callback callback = (metadata, error) -> {
            if (error == null) {
                acknowledged.incrementAndGet();
            } else {
                sendError.set(error);
            }
        };
        long[] atStart = null;
        long sent = 0;
        try {
            for (long now = origin; now < stop; now = System.nanoTime()) {
                if (atStart == null && now >= start) {
                    atStart = new long[] {acknowledged.get(), consumed.get()};
                    System.out.println("start");
                }
                long due = origin + sent * SECOND_NS / rate;
                if (due > now) {
                    LockSupport.parkNanos(due - now);
                    continue;
                }
                int from = random.nextInt(payload.length - size);
                byte[] value = Arrays.copyOfRange(payload, from, from + size);
                ByteBuffer.wrap(value).putLong(due);
                producer.send(new ProducerRecord<>(topic, value), callback);
                sent++;
            }
            if (atStart == null) {
                throw new IllegalStateException("the producer was blocked for the whole window");
            }
            System.out.println("stop");
            return "acknowledged=" + (acknowledged.get() - atStart[0])
                    + " consumed=" + (consumed.get() - atStart[1]);
        } finally {
            expected = sent;
        }
    }

    /** Returns the sorted latencies of the records that were scheduled at `start` or later. */
    private long[] consume(KafkaConsumer<byte[], byte[]> consumer, long start) {
        long[] latencies = new long[(int) (number("rate") * number("duration.ms") / 1000 + 2)];
        int count = 0;
        try {
            long lastRecord = System.nanoTime();
            while (consumed.get() < expected) {
                var records = consumer.poll(POLL);
                lastRecord = checkSilence(records.count(), lastRecord);
                for (var record : records) {
                    long due = ByteBuffer.wrap(record.value()).getLong();
                    if (due >= start) {
                        latencies[count++] = lastRecord - due;
                    }
                }
                consumed.addAndGet(records.count());
            }
        } finally {
            consumer.close();
        }
        Arrays.sort(latencies, 0, count);
        return Arrays.copyOf(latencies, count);
    }

    private static double percentileMs(long[] sorted, int percent) {
        return sorted.length == 0 ? Double.NaN : sorted[(int) ((sorted.length - 1L) * percent / 100)] / 1e6;
    }
}
