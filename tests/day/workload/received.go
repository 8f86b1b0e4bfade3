// Counts the records of a consumer or a group. A record that is delivered again counts once.

package workload

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

type position struct {
	partition int32
	offset    int64
}

type received struct {
	positions sync.Map
	count     atomic.Int64
}

func (r *received) add(at position) {
	if _, isKnown := r.positions.LoadOrStore(at, nil); !isKnown {
		r.count.Add(1)
	}
}

func (r *received) addRecord(record *kgo.Record) { r.add(position{record.Partition, record.Offset}) }

func (r *received) await(name string, records int) { awaitCount(name, &r.count, records) }

func awaitCount(name string, count *atomic.Int64, records int) {
	eventually(func() error {
		if count.Load() < int64(records) {
			return fmt.Errorf("%s received %d of %d records", name, count.Load(), records)
		}
		return nil
	})
}
