// clients sarama BROKERS TOPIC sends a record for each line of its input, with the line as its key and the default partitioner.
package main

import (
	"bufio"
	"log"
	"os"

	"github.com/IBM/sarama"
)

func main() {
	brokers, topic := os.Args[2], os.Args[3]
	producer, err := sarama.NewSyncProducer([]string{brokers}, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer producer.Close()

	var records []*sarama.ProducerMessage
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		key := sarama.StringEncoder(lines.Text())
		records = append(records, &sarama.ProducerMessage{Topic: topic, Key: key, Value: sarama.StringEncoder("direct")})
	}
	if err := producer.SendMessages(records); err != nil {
		log.Fatal(err)
	}
}
