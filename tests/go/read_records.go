// Prints records with franz-go at both isolation levels, in the format of ReadRecords.java.
// Usage: read_records BOOTSTRAP "TOPIC PARTITION START END"...
//
// Build it from sim/examples/chaos/go, so that the tests compile the library only once.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

type partition struct {
	topic string
	index int32
}

func main() {
	read("read_committed", kgo.ReadCommitted())
	read("read_uncommitted", kgo.ReadUncommitted())
}

func read(label string, isolation kgo.IsolationLevel) {
	topics, ends := parsePartitions(os.Args[2:])
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumeTopics(topics...),
		kgo.FetchIsolationLevel(isolation),
		// The last offset of a partition may be a transaction marker.
		kgo.KeepControlRecords(),
	)
	check(err)
	defer client.Close()
	for len(ends) > 0 {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		for _, record := range fetches.Records() {
			if !record.Attrs.IsControl() {
				printRecord(label, record)
			}
			if key := (partition{record.Topic, record.Partition}); record.Offset+1 >= ends[key] {
				delete(ends, key)
			}
		}
	}
}

// parsePartitions returns all topics, and the end offset of each partition that is not empty.
func parsePartitions(arguments []string) (topics []string, ends map[partition]int64) {
	ends = map[partition]int64{}
	for _, argument := range arguments {
		var key partition
		var start, end int64
		_, err := fmt.Sscan(argument, &key.topic, &key.index, &start, &end)
		check(err)
		topics = append(topics, key.topic)
		if start < end {
			ends[key] = end
		}
	}
	return topics, ends
}

func printRecord(label string, record *kgo.Record) {
	var headers []string
	for _, header := range record.Headers {
		headers = append(headers, header.Key+"="+text(header.Value))
	}
	fmt.Println(label, record.Topic, record.Partition, record.Offset, text(record.Key),
		text(record.Value), record.Timestamp.UnixMilli(), strings.Join(headers, ","))
}

func text(bytes []byte) string {
	if bytes == nil {
		return "NULL"
	}
	return string(bytes)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
