// Prints the offset, key and value size of each record of partition 0, with kafka-go.
// The arguments are a broker's address, the topic, and the last offset to read.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	last, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{os.Args[1]}, Topic: os.Args[2], MaxWait: time.Second, ErrorLogger: log.Default(),
	})
	for reader.Offset() <= last {
		record, err := reader.ReadMessage(context.Background())
		check(err)
		fmt.Printf("%d %x %d\n", record.Offset, record.Key, len(record.Value))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
