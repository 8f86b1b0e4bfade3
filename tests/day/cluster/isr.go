// Reads ISR changes from the files of the metadata log. Polling would miss the short ones.

package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	partitionRecord       = 3
	partitionChangeRecord = 5
	isrTag                = 0
	replicasTag           = 2
)

type partitionKey struct {
	partition int32
	topicID   [16]byte
}

type replicaSets struct{ replicas, isr []int32 }

// An isrListener receives each change, with the replicas that left the ISR but stay assigned.
type isrListener func(at time.Time, removed []int32)

type isrHistory struct {
	nextOffset int64
	partitions map[partitionKey]replicaSets
}

// read applies the records that no earlier call has seen.
func (h *isrHistory) read(directory string, onChange isrListener) error {
	segments, _ := filepath.Glob(filepath.Join(directory, "*.log"))
	if len(segments) == 0 {
		return fmt.Errorf("%s has no segment", directory)
	}
	for _, segment := range segments {
		batches, err := os.ReadFile(segment)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		// Decoding stops at a batch that is still being written.
		decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: h.nextOffset},
			&kmsg.FetchResponseTopicPartition{RecordBatches: batches}, kgo.DefaultDecompressor(), nil)
		for _, record := range decoded.Records {
			if err := h.apply(record, onChange); err != nil {
				return fmt.Errorf("%s, offset %d: %w", segment, record.Offset, err)
			}
			h.nextOffset = record.Offset + 1
		}
	}
	return nil
}

func (h *isrHistory) apply(record *kgo.Record, onChange isrListener) error {
	value := &kbin.Reader{Src: record.Value}
	value.Uvarint() // The version of the frame.
	recordType := value.Uvarint()
	value.Uvarint() // The version of the record.
	switch recordType {
	case partitionRecord:
		key := partitionKey{value.Int32(), value.Uuid()}
		h.partitions[key] = replicaSets{replicas: readIDs(value), isr: readIDs(value)}
	case partitionChangeRecord:
		key := partitionKey{value.Int32(), value.Uuid()}
		before := h.partitions[key]
		after := before.changedBy(value)
		h.partitions[key] = after
		if !slices.Equal(before.isr, after.isr) {
			onChange(record.Timestamp, slices.DeleteFunc(before.isr, func(id int32) bool {
				return slices.Contains(after.isr, id) || !slices.Contains(after.replicas, id)
			}))
		}
	}
	return value.Complete()
}

func (sets replicaSets) changedBy(taggedFields *kbin.Reader) replicaSets {
	for range taggedFields.Uvarint() {
		tag := taggedFields.Uvarint()
		field := &kbin.Reader{Src: taggedFields.Span(int(taggedFields.Uvarint()))}
		switch tag {
		case isrTag:
			sets.isr = readIDs(field)
		case replicasTag:
			sets.replicas = readIDs(field)
		}
	}
	return sets
}

func readIDs(reader *kbin.Reader) (ids []int32) {
	for range reader.CompactArrayLen() {
		ids = append(ids, reader.Int32())
	}
	slices.Sort(ids)
	return ids
}
