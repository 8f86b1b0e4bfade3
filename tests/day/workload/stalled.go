// Clients that stop reading their sockets. They read on only after another client has been served,
// so a node cannot serve that one by waiting for them.

package workload

import (
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	fetchVersion    = 11
	metadataVersion = 8
)

// pausedConsumers pause between two polls, as Java's do under backpressure.
func pausedConsumers(r *run) string {
	const javaReceiveBufferBytes = 64 << 10
	// A node may begin with short responses, and double them while the consumer keeps up.
	const fastFetches = 7
	connections := make([]net.Conn, r.scaled(17))
	request := backlogFetch()
	r.begin()
	inParallel(len(connections), func(index int) {
		connections[index] = r.dialFirstNode(javaReceiveBufferBytes)
		for range fastFetches {
			check(r.roundTrip(connections[index], request))
		}
	})
	pausedAt := time.Now()
	for _, connection := range connections {
		must(connection.Write(r.encode(request)))
	}
	// The node prepares the responses meanwhile.
	time.Sleep(500 * time.Millisecond)
	checksums, longestWait := r.readBacklog()
	time.Sleep(r.Duration - time.Since(pausedAt))
	pause := time.Since(pausedAt)
	sizes := make([]int, len(connections))
	inParallel(len(connections), func(index int) {
		response := &kmsg.FetchResponse{Version: fetchVersion}
		sizes[index] = readSize(connections[index])
		readResponse(connections[index], sizes[index], response)
		requireBacklog(response, checksums)
	})
	total := 0
	for _, size := range sizes {
		total += size
	}
	return fmt.Sprintf("%d consumers left %d MB unread for %.0f s; another waited at most %.1f s",
		len(connections), total/1e6, pause.Seconds(), longestWait.Seconds())
}

// frozenClients gives its topics long names, so that 2,000 partitions make a response of 600 kB.
// The sockets hold about 70 kB of it.
func frozenClients(r *run) string {
	const receiveBufferBytes, nameBytes, topicsPerRequest = 4 << 10, 240, 200
	topics := make([]string, r.scaled(2000))
	for index := range topics {
		name := r.uniqueName(index)
		topics[index] = name + strings.Repeat("x", nameBytes-len(name))
	}
	for chunk := range slices.Chunk(topics, topicsPerRequest) {
		r.createTopics(chunk, 1, onlyOnFirstNode, "min.insync.replicas=1")
		defer r.deleteTopics(chunk...)
	}
	// A node that knows the last topic knows them all.
	r.awaitTopic(topics[len(topics)-1])
	connections := make([]net.Conn, r.scaled(60))
	r.begin()
	for index := range connections {
		connections[index] = r.dialFirstNode(receiveBufferBytes)
		must(connections[index].Write(r.encode(&kmsg.MetadataRequest{Version: metadataVersion})))
	}
	// The node prepares the responses meanwhile.
	time.Sleep(500 * time.Millisecond)
	var longestWait time.Duration
	r.repeat(time.Second, func(int) {
		start := time.Now()
		if r.Binary == "" {
			must(kmsg.NewPtrMetadataRequest().RequestWith(ctx, r.client.Broker(1)))
		} else {
			r.status()
		}
		longestWait = max(longestWait, time.Since(start))
	})
	sizes := make([]int, len(connections))
	inParallel(len(connections), func(index int) {
		response := &kmsg.MetadataResponse{Version: metadataVersion}
		sizes[index] = readSize(connections[index])
		readResponse(connections[index], sizes[index], response)
		if len(response.Topics) < len(topics) {
			fail("a response lists %d of %d topics", len(response.Topics), len(topics))
		}
	})
	return fmt.Sprintf("%d clients left %d kB unread each; status took at most %.1f s",
		len(connections), slices.Min(sizes)/1e3, longestWait.Seconds())
}

// backlogFetch requests the start of each partition, with the limits of Java's consumer.
func backlogFetch() *kmsg.FetchRequest {
	topic := kmsg.FetchRequestTopic{Topic: backlogTopic}
	for index := range int32(backlogPartitions) {
		partition := kmsg.NewFetchRequestTopicPartition()
		partition.Partition = index
		partition.PartitionMaxBytes = 1 << 20
		topic.Partitions = append(topic.Partitions, partition)
	}
	request := kmsg.NewPtrFetchRequest()
	request.Version = fetchVersion
	request.MaxWaitMillis = 500
	request.MinBytes = 1
	request.MaxBytes = 50 << 20
	request.Topics = []kmsg.FetchRequestTopic{topic}
	return request
}

// readBacklog returns the checksum of each value, and the longest wait for a record.
func (r *run) readBacklog() (checksums map[position]uint32, longestWait time.Duration) {
	checksums = map[position]uint32{}
	var all received
	previous := time.Now()
	defer r.consume(backlogTopic, func(record *kgo.Record) {
		longestWait = max(longestWait, time.Since(previous))
		previous = time.Now()
		checksums[position{record.Partition, record.Offset}] = crc32.ChecksumIEEE(record.Value)
		all.addRecord(record)
	}, kgo.ClientID(bystander)).Close()
	all.await("the other reader", backlogBytes/fillRecordBytes)
	return checksums, longestWait
}

// requireBacklog compares a response to backlogFetch with what another reader has received.
func requireBacklog(response *kmsg.FetchResponse, checksums map[position]uint32) {
	check(kerr.ErrorForCode(response.ErrorCode))
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			options := kgo.ProcessFetchPartitionOpts{Topic: topic.Topic, Partition: partition.Partition}
			decoded, _ := kgo.ProcessFetchPartition(options, &partition, kgo.DefaultDecompressor(), nil)
			if decoded.Err != nil {
				fail("after a pause, partition %d: %v", partition.Partition, decoded.Err)
			}
			// Only the last batch may be incomplete.
			if len(partition.RecordBatches)-len(decoded.Records)*fillRecordBytes > fillBatchBytes {
				fail("after a pause, %d bytes of partition %d hold only %d records",
					len(partition.RecordBatches), partition.Partition, len(decoded.Records))
			}
			for offset, record := range decoded.Records {
				at := position{partition.Partition, int64(offset)}
				if record.Offset != at.offset || crc32.ChecksumIEEE(record.Value) != checksums[at] {
					fail("after a pause, the record at %+v is not the one that another reader received", at)
				}
			}
		}
	}
}
