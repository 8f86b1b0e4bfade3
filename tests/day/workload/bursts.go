// Producers that together send more than a node has memory. The node must let them wait. They share
// their encoded requests, so that they need less CPU time than the node.

package workload

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"sync/atomic"
	"time"

	"day/process"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	produceVersion  = 8
	burstPartitions = 12
)

// fastProducers keep five requests in flight each, as Java's do. Their topic has one replica: a
// follower never reaches the end of a saturated log, so it would leave the ISR, as on Kafka 4.4.0.
func fastProducers(r *run) string {
	const maxInFlight = 5
	topic := r.uniqueName(0)
	r.createTopic(topic, burstPartitions, onlyOnFirstNode)
	defer r.deleteTopics(topic)
	requests := r.encodeProduces(topic, largeRecordBytes)
	connections := make([]net.Conn, r.scaled(128))
	for index := range connections {
		connections[index] = must(net.Dial("tcp", r.DirectAddresses[0]))
	}
	r.begin()
	var acknowledged atomic.Int64
	inParallel(len(connections), func(index int) {
		// The reader holds one more.
		inFlight := make(chan struct{}, maxInFlight-1)
		go func() {
			defer close(inFlight)
			for sent := 0; sent == 0 || !r.isOver(); sent++ {
				inFlight <- struct{}{}
				must(connections[index].Write(requests[index%burstPartitions]))
			}
		}()
		for range inFlight {
			awaitAcknowledgement(connections[index])
			acknowledged.Add(1)
		}
	})
	seconds := r.elapsedSeconds()
	r.requireStored(topic, int(acknowledged.Load()))
	return fmt.Sprintf("%d producers wrote %d MB in %.1f s",
		len(connections), acknowledged.Load()*largeRecordBytes/1e6, seconds)
}

func tlsProducers(r *run) string {
	const recordBytes, concurrentHandshakes = 300_000, 32
	topic := r.uniqueName(0)
	r.createTopic(topic, burstPartitions, ledByFirstNode)
	defer r.deleteTopics(topic)
	requests := r.encodeProduces(topic, recordBytes)
	// Like Java and librdkafka, it sends records of the full size from the start.
	config := &tls.Config{RootCAs: x509.NewCertPool(), DynamicRecordSizingDisabled: true}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(r.KeyStore)))
	connections := make([]net.Conn, r.scaled(5500))
	inParallel(concurrentHandshakes, func(first int) {
		for index := first; index < len(connections); index += concurrentHandshakes {
			connections[index] = must(tls.Dial("tcp", r.TLSAddress, config))
			check(r.roundTrip(connections[index], &kmsg.ApiVersionsRequest{Version: 2}))
		}
	})
	r.begin()
	inParallel(len(connections), func(index int) {
		must(connections[index].Write(requests[index%burstPartitions]))
		awaitAcknowledgement(connections[index])
	})
	seconds := r.elapsedSeconds()
	r.requireStored(topic, len(connections))
	return fmt.Sprintf("%d producers in %.1f s", len(connections), seconds)
}

// encodeProduces returns a request with one record for each partition.
func (r *run) encodeProduces(topic string, recordBytes int) (requests [][]byte) {
	batch := encodeBatch(payload(recordBytes))
	for partition := range int32(burstPartitions) {
		partitions := []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}
		requests = append(requests, r.encode(&kmsg.ProduceRequest{
			Version:       produceVersion,
			Acks:          -1,
			TimeoutMillis: int32(process.Timeout.Milliseconds()),
			Topics:        []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: partitions}},
		}))
	}
	return requests
}

// encodeBatch returns a batch without a producer id, which can be sent any number of times.
func encodeBatch(value []byte) []byte {
	const lengthEnd, checksumStart, checksumEnd = 12, 17, 21
	record := kmsg.Record{Value: value}
	// A length of 0 takes one byte.
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	now := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{Magic: 2, FirstTimestamp: now, MaxTimestamp: now, ProducerID: -1,
		ProducerEpoch: -1, FirstSequence: -1, NumRecords: 1, Records: record.AppendTo(nil)}
	batch.Length = int32(len(batch.AppendTo(nil)) - lengthEnd)
	encoded := batch.AppendTo(nil)
	checksum := crc32.Checksum(encoded[checksumEnd:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(encoded[checksumStart:], checksum)
	return encoded
}

func awaitAcknowledgement(connection net.Conn) {
	response := &kmsg.ProduceResponse{Version: produceVersion}
	readResponse(connection, readSize(connection), response)
	check(kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode))
}
