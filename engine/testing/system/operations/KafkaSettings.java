import java.util.TreeMap;
import org.apache.kafka.common.config.ConfigDef;

/** Prints the name and the default value of every broker setting of the Kafka on the class path. */
public class KafkaSettings {
    public static void main(String[] args) {
        ConfigDef definition = kafka.server.KafkaConfig.configDef();
        for (ConfigDef.ConfigKey key : new TreeMap<>(definition.configKeys()).values()) {
            Object value = key.hasDefault() ? key.defaultValue : null;
            String text = value == null ? "" : ConfigDef.convertToString(value, key.type);
            System.out.println(key.name + "=" + text);
        }
    }
}
