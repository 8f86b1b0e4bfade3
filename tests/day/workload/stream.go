// A producer and a consumer that check every record: the base load and its variants.

package workload

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	streamPartitions = 12
	baseRecordBytes  = 1000
)

// baseLoad runs until its input closes.
func baseLoad(r *run) string {
	topic := r.createStreamTopic()
	r.begin()
	var isClosed atomic.Bool
	go func() {
		io.Copy(io.Discard, os.Stdin)
		isClosed.Store(true)
	}()
	return r.stream(topic, baseRecordBytes, r.LoadBytesPerSecond, isClosed.Load)
}

// capacity is the base load without a limit on its rate.
func capacity(r *run) string {
	topic := r.createStreamTopic()
	defer r.deleteTopics(topic)
	r.begin()
	return r.stream(topic, baseRecordBytes, math.Inf(1), r.isOver)
}

func largeRecords(r *run) string {
	topic := r.createStreamTopic()
	defer r.deleteTopics(topic)
	r.begin()
	return r.stream(topic, largeRecordBytes, 8e6*r.Scale, r.isOver)
}

func (r *run) createStreamTopic() string {
	topic := r.uniqueName(0)
	r.createTopic(topic, streamPartitions, balanced, "retention.ms=180000", "segment.bytes=67108864")
	return topic
}

// stream needs no list of its records: each key holds the only offset that its record may have.
func (r *run) stream(topic string, recordBytes int, bytesPerSecond float64, isOver func() bool) string {
	var consumed atomic.Int64
	var nextOffsets [streamPartitions]int64
	consumer := r.consume(topic, func(record *kgo.Record) {
		expected := nextOffsets[record.Partition]
		if record.Offset != expected || !bytes.Equal(record.Key, streamKey(expected, record.Value)) {
			fail("%s-%d: expected record %d, but received offset %d with key %x",
				topic, record.Partition, expected, record.Offset, record.Key)
		}
		nextOffsets[record.Partition]++
		consumed.Add(1)
	})
	defer consumer.Close()
	producer := r.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer producer.Close()
	sent := 0
	for sent == 0 || !isOver() {
		if float64(sent*recordBytes) > bytesPerSecond*r.elapsedSeconds() {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		record := &kgo.Record{Topic: topic, Partition: int32(sent % streamPartitions), Value: payload(recordBytes)}
		record.Key = streamKey(int64(sent/streamPartitions), record.Value)
		producer.Produce(ctx, record, requireSuccess)
		sent++
	}
	check(producer.Flush(ctx))
	awaitCount("the consumer", &consumed, sent)
	return fmt.Sprintf("%d records at %.1f MB/s", sent, float64(sent*recordBytes)/1e6/r.elapsedSeconds())
}

func streamKey(offset int64, value []byte) []byte {
	key := binary.BigEndian.AppendUint64(make([]byte, 0, 12), uint64(offset))
	return binary.BigEndian.AppendUint32(key, crc32.ChecksumIEEE(value))
}
