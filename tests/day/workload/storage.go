// Background work on the logs: compaction, reassignment and retention.

package workload

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const archivePartitions = 6

// compaction overwrites a set of keys, then checks that the log has shrunk to their last values.
func compaction(r *run) string {
	const keys, recordsPerStep = 2000, 400
	topic := r.uniqueName(0)
	r.createTopic(topic, 3, balanced, "cleanup.policy=compact", "segment.bytes=1048576")
	defer r.deleteTopics(topic)
	r.begin()
	// By key, the offset of its last value.
	latest := make([]int64, keys)
	written := 0
	ticks := time.Tick(time.Second / time.Duration(r.scaled(10)))
	// The cleaner needs a few complete segments.
	for ; written < 4*keys || !r.isOver(); written++ {
		key := written % keys
		record := &kgo.Record{Topic: topic, Key: binary.BigEndian.AppendUint32(nil, uint32(key)), Value: payload(1000)}
		r.client.Produce(ctx, record, func(record *kgo.Record, err error) {
			requireSuccess(record, err)
			latest[key] = record.Offset
		})
		if written%recordsPerStep == 0 && !r.isOver() {
			<-ticks
		}
	}
	check(r.client.Flush(ctx))
	var remaining int
	eventually(func() error {
		if remaining = r.readCompacted(topic, latest); remaining == written {
			return errors.New("the cleaner removed no record")
		}
		return nil
	})
	return fmt.Sprintf("%d of %d records remain", remaining, written)
}

// readCompacted reads until it has the last value of each key, and returns the number of records.
func (r *run) readCompacted(topic string, latest []int64) int {
	var all, last received
	defer r.consume(topic, func(record *kgo.Record) {
		all.addRecord(record)
		if latest[binary.BigEndian.Uint32(record.Key)] == record.Offset {
			last.addRecord(record)
		}
	}).Close()
	last.await("the reader of the last values", len(latest))
	return int(all.count.Load())
}

// newReplica adds a third replica to each partition of a topic, without a throttle.
func newReplica(r *run) string {
	bytes := r.scaled(400_000_000)
	twoReplicas := func(partition int32) []int32 { return []int32{partition%2 + 1, 2 - partition%2} }
	topic := r.createArchive(twoReplicas, bytes)
	defer r.deleteTopics(topic)
	var assignments kadm.AlterPartitionAssignmentsReq
	for partition := range int32(archivePartitions) {
		assignments.Assign(topic, partition, append(twoReplicas(partition), 3))
	}
	partitions := r.endOffsets(topic).Offsets().TopicsSet()
	r.begin()
	eventually(func() error { return firstError(r.admin.AlterPartitionAssignments(ctx, assignments)) })
	eventually(func() error {
		pending, err := r.admin.ListPartitionReassignments(ctx, partitions)
		if len(pending[topic]) > 0 {
			return fmt.Errorf("%d reassignments are pending", len(pending[topic]))
		}
		return err
	})
	return fmt.Sprintf("%d MB in %.1f s", bytes/1e6, r.elapsedSeconds())
}

// retention deletes a quarter of a topic with DeleteRecords, lets the rest expire, and deletes it.
func retention(r *run) string {
	bytes := r.scaled(700_000_000)
	topic := r.createArchive(balanced, bytes)
	defer r.deleteTopics(topic)
	ends := r.endOffsets(topic)
	var quarter kadm.Offsets
	ends.Each(func(end kadm.ListedOffset) { quarter.AddOffset(topic, end.Partition, end.Offset/4, -1) })
	r.begin()
	eventually(func() error { return firstError(r.admin.DeleteRecords(ctx, quarter)) })
	eventually(func() error {
		expire := []kadm.AlterConfig{{Name: "retention.ms", Value: new("1")}}
		results, err := r.admin.AlterTopicConfigs(ctx, expire, topic)
		if err != nil {
			return err
		}
		return results[0].Err
	})
	eventually(func() error {
		starts, _ := r.admin.ListStartOffsets(ctx, topic)
		if remaining := sum(ends) - sum(starts); remaining > 0 {
			return fmt.Errorf("%d records have not expired", remaining)
		}
		return nil
	})
	// The followers and the removal of the files come later.
	time.Sleep(r.Duration - time.Since(r.beganAt))
	return fmt.Sprintf("%d MB on each node", bytes/1e6)
}

func (r *run) createArchive(replicas placement, bytes int) string {
	topic := r.uniqueName(0)
	r.createTopic(topic, archivePartitions, replicas, "segment.bytes=33554432")
	r.fill(topic, archivePartitions, bytes)
	return topic
}
