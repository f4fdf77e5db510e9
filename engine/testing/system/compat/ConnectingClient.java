import java.io.FileReader;
import java.time.Duration;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.admin.Admin;

/** Connects Kafka's admin client to each address on standard input, with a file of properties. */
public class ConnectingClient {
    public static void main(String[] args) throws Exception {
        Properties properties = new Properties();
        properties.load(new FileReader(args[0]));
        Scanner addresses = new Scanner(System.in);
        while (addresses.hasNextLine()) {
            properties.put("bootstrap.servers", addresses.nextLine());
            Admin admin = Admin.create(properties);
            // The client keeps connecting until the next address arrives.
            addresses.hasNextLine();
            admin.close(Duration.ZERO);
        }
    }
}
