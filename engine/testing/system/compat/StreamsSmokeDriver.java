import java.io.OutputStream;
import java.io.PrintStream;
import java.time.Duration;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * Produces the input of Kafka's Streams smoke test, and runs its exactly-once verification after the
 * clients have processed that input. The only argument is the broker's address.
 *
 * <p>Kafka's own main class verifies immediately. The verification reads each high watermark and
 * then the last stable offset, and fails if the second is greater. A transaction that commits
 * between the two requests causes that on any broker, including Apache Kafka.
 */
public class StreamsSmokeDriver {
    private static final int KEYS = 20;
    private static final int RECORDS_PER_KEY = 1000;

    public static void main(String[] args) {
        String address = args[0];
        var input = SmokeTestDriver.generate(address, KEYS, RECORDS_PER_KEY, Duration.ofSeconds(90));

        // The at-least-once verification returns when the output is complete and has stopped
        // growing. It serves only as a wait, so its verdict must not reach the log.
        PrintStream log = System.out;
        log.println("Waiting for the clients to process the input");
        System.setOut(new PrintStream(OutputStream.nullOutputStream()));
        SmokeTestDriver.verify(address, input, RECORDS_PER_KEY, false);
        System.setOut(log);

        SmokeTestDriver.verify(address, input, RECORDS_PER_KEY, true);
    }
}
