import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;

/**
 * Runs Kafka's command-line tools as threads of one JVM, because a JVM for each costs seconds of CPU.
 *
 * <p>Each input line has a job's name, a main class and its arguments, separated by spaces. Each
 * output line starts with the name of its job, and a job's last line is "ended". The JVM exits at
 * the end of the input.
 */
public class ToolRunner {
    private record Job(String name, ByteArrayOutputStream line) {}

    /** The threads of a tool's clients inherit the job. */
    private static final InheritableThreadLocal<Job> JOB = new InheritableThreadLocal<>();

    public static void main(String[] args) throws Exception {
        PrintStream out = System.out;
        System.setOut(new PrintStream(new OutputStream() {
            @Override
            public void write(int next) {
                Job job = JOB.get();
                if (next != '\n') {
                    job.line.write(next);
                    return;
                }
                out.println(job.name + " " + job.line);
                job.line.reset();
            }
        }));
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            new Thread(() -> run(words)).start();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(String[] words) {
        JOB.set(new Job(words[0], new ByteArrayOutputStream()));
        try {
            Object arguments = Arrays.copyOfRange(words, 2, words.length);
            Class.forName(words[1]).getMethod("main", String[].class).invoke(null, arguments);
        } catch (ReflectiveOperationException error) {
            error.printStackTrace();
        }
        System.out.println("ended");
    }

    /** Creates one topic after another. Arguments: address, client id, partitions per topic. */
    public static class TopicCreator {
        public static void main(String[] args) throws Exception {
            Admin admin = Admin.create(Map.of("bootstrap.servers", args[0], "client.id", args[1]));
            for (int number = 0; ; number++) {
                var topic = new NewTopic(args[1] + "-" + number, Integer.parseInt(args[2]), (short) 1);
                admin.createTopics(List.of(topic)).all().get();
                System.out.println("created");
            }
        }
    }
}
