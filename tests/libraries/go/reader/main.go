// The reader of the suite's group `readers`:
//
//	reader kafka-go|franz-go SERVERS 'TOPIC PARTITION LAST_OFFSET'...
//	reader guess SERVERS
//
// The first form prints each partition's records from the start up to that offset. It fails on any
// error that reaches an application, and when an offset goes back. The second prints the release
// that franz-go takes the broker for.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// Shorter than the defaults, so that a fetch expires while it waits for the broker's memory.
const maxWait = time.Second

type partition struct {
	topic      string
	index      int32
	next, last int64
}

func main() {
	servers := strings.Split(os.Args[2], ",")
	var partitions []*partition
	for _, argument := range os.Args[3:] {
		p := &partition{}
		_, err := fmt.Sscan(argument, &p.topic, &p.index, &p.last)
		check(err)
		partitions = append(partitions, p)
	}
	switch os.Args[1] {
	case "kafka-go":
		var readers sync.WaitGroup
		for _, p := range partitions {
			readers.Go(func() { readWithKafkaGo(servers, p) })
		}
		readers.Wait()
	case "franz-go":
		readWithFranzGo(servers, partitions)
	case "guess":
		printGuess(servers)
	default:
		log.Fatalf("unknown library %s", os.Args[1])
	}
}

func readWithKafkaGo(servers []string, p *partition) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: servers, Topic: p.topic, Partition: int(p.index), MaxWait: maxWait})
	for p.next <= p.last {
		message, err := reader.ReadMessage(context.Background())
		check(err)
		p.deliver(message.Offset, message.Value)
	}
}

func readWithFranzGo(servers []string, partitions []*partition) {
	starts := map[string]map[int32]kgo.Offset{}
	for _, p := range partitions {
		if starts[p.topic] == nil {
			starts[p.topic] = map[int32]kgo.Offset{}
		}
		starts[p.topic][p.index] = kgo.NewOffset().AtStart()
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(servers...), kgo.ConsumePartitions(starts), kgo.FetchMaxWait(maxWait))
	check(err)
	for isDone := false; !isDone; {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		isDone = true
		for _, p := range partitions {
			for record := range fetches.RecordsAll() {
				if record.Topic == p.topic && record.Partition == p.index {
					p.deliver(record.Offset, record.Value)
				}
			}
			isDone = isDone && p.next > p.last
		}
	}
}

func printGuess(servers []string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(servers...))
	check(err)
	request := kmsg.NewPtrApiVersionsRequest()
	request.ClientSoftwareName, request.ClientSoftwareVersion = "reader", "1"
	response, err := request.RequestWith(context.Background(), client)
	check(err)
	fmt.Println(kversion.FromApiVersionsResponse(response).VersionGuess())
}

// deliver prints a record. Dots pad its value.
func (p *partition) deliver(offset int64, value []byte) {
	if offset < p.next {
		log.Fatalf("%s-%d went back from offset %d to %d", p.topic, p.index, p.next, offset)
	}
	p.next = offset + 1
	fmt.Printf("%s %d %d %d %s\n", p.topic, p.index, offset, len(value), bytes.TrimRight(value, "."))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
