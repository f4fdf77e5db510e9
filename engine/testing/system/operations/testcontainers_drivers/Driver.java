import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with Testcontainers for Java, and keeps it until standard input ends. */
public class Driver {
    public static void main(String[] args) throws Exception {
        DockerImageName image = DockerImageName.parse(args[0]).asCompatibleSubstituteFor(args[1]);
        if (args[1].equals("apache/kafka")) {
            try (KafkaContainer kafka = new KafkaContainer(image)) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        } else {
            try (ConfluentKafkaContainer kafka = new ConfluentKafkaContainer(image)) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        }
    }

    private static void serve(String servers) throws Exception {
        System.out.println("ready " + servers);
        System.in.read();
    }
}
