package shop;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

/** Keys BROKERS TOPIC TYPE sends a record for each line of its input, with the line as a key of that type and the default partitioner. */
public class Keys {
  public static void main(String[] arguments) throws Exception {
    String brokers = arguments[0], topic = arguments[1], type = arguments[2];
    Map<String, Object> settings = Map.of(
        "bootstrap.servers", brokers,
        "key.serializer", "org.apache.kafka.common.serialization." + type + "Serializer",
        "value.serializer", "org.apache.kafka.common.serialization.StringSerializer");
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    try (var producer = new KafkaProducer<Object, String>(settings)) {
      var sent = input.lines().map(line -> producer.send(new ProducerRecord<>(topic, key(type, line), "direct"))).toList();
      for (var record : sent) record.get();
    }
  }

  private static Object key(String type, String text) {
    return switch (type) {
      case "Long" -> Long.valueOf(text);
      case "Integer" -> Integer.valueOf(text);
      case "UUID" -> UUID.fromString(text);
      default -> text;
    };
  }
}
