// A client of franz-go that remembers what a cluster told it: a second opinion beside witness.py.
//
// Arguments: brokers, and a topic of three partitions. It writes numbers to each. For each line that it is given it reads the
// topic from its start, and answers with a line: how many acknowledged records are there, or what is wrong.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const partitions = 3

var (
	lock sync.Mutex
	// The offset of each number of each partition.
	acknowledged [partitions][]int64
	refused      error
)

func connect(options ...kgo.Opt) *kgo.Client {
	brokers := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...)
	client, err := kgo.NewClient(append(options, brokers, kgo.MetadataMinAge(time.Second))...)
	if err != nil {
		panic(err)
	}
	return client
}

func told(record *kgo.Record, err error) {
	lock.Lock()
	defer lock.Unlock()
	if err == nil {
		acknowledged[record.Partition] = append(acknowledged[record.Partition], record.Offset)
	} else if refused == nil {
		refused = fmt.Errorf("%s of partition %d was given up: %w", record.Value, record.Partition, err)
	}
}

func write(topic string) {
	client := connect(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1))
	for number := 0; ; number++ {
		for partition := range int32(partitions) {
			record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(strconv.Itoa(number))}
			client.Produce(context.Background(), record, told)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// What was acknowledged is there, once, in its order, at the offset that was told.
func check(topic string) (int, error) {
	lock.Lock()
	before, err := acknowledged, refused
	lock.Unlock()
	if err != nil {
		return 0, err
	}
	client := connect(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer client.Close()
	patience, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	var found [partitions]int
	wanted := len(slices.Concat(before[:]...))
	for missing := wanted; missing > 0; {
		if patience.Err() != nil {
			return 0, fmt.Errorf("%d acknowledged records are not found", missing)
		}
		for _, record := range client.PollFetches(patience).Records() {
			next, offsets := found[record.Partition], before[record.Partition]
			found[record.Partition]++
			isTold := next < len(offsets)
			if string(record.Value) != strconv.Itoa(next) || isTold && offsets[next] != record.Offset {
				return 0, fmt.Errorf("partition %d has %s at offset %d, where %d is due", record.Partition, record.Value, record.Offset, next)
			}
			if isTold {
				missing--
			}
		}
	}
	return wanted, nil
}

func main() {
	go write(os.Args[2])
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if count, err := check(os.Args[2]); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println(count)
		}
	}
}
