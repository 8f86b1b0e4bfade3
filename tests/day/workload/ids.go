// Applications that never reuse an id. A node may reject them at a limit, and they then continue
// with the next id. It must never reject the bystander, which is another application.

package workload

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"day/process"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	subtasks       = 8
	sinkPartitions = 200
	// The bystander's client id, and the start of its other names.
	bystander = "bystander"
)

// transactionalIDs names its transactions as Flink's sink does. Deleting the topic removes the
// producer ids. The transactional ids remain for a week, so an ordinary day uses few.
func transactionalIDs(r *run) string {
	topic, otherTopic := r.uniqueName(0), bystanderName(0)
	r.createTopic(topic, sinkPartitions, balanced)
	r.createTopic(otherTopic, 1, balanced)
	r.begin()
	firstCheckpoint := int(time.Now().UnixMicro())
	commit := func(index int) error {
		return r.commitTransaction(fmt.Sprintf("sink-%d-%d", index%subtasks, firstCheckpoint+index/subtasks), topic)
	}
	counts, summary := r.useIDs(r.scaled(60), commit, func(int) error {
		producer := r.newClient(kgo.ClientID(bystander))
		defer producer.Close()
		return producer.ProduceSync(ctx, &kgo.Record{Topic: otherTopic, Value: payload(100)}).FirstErr()
	})
	r.requireStored(topic, counts.count(accepted)*sinkPartitions)
	if !r.KeepsState {
		r.deleteTopics(topic, otherTopic)
	}
	return summary
}

func randomGroups(r *run) string {
	topic := r.uniqueName(0)
	r.createTopic(topic, 1, balanced)
	produceOne(r.client, topic, 100)
	groups := make([]string, r.scaled(100))
	for index := range groups {
		groups[index] = randomUUID()
	}
	r.begin()
	join := func(index int) error { return r.joinAndCommit(r.Name, groups[index], topic) }
	_, summary := r.useIDs(len(groups), join, func(index int) error {
		group := applicationName(index)
		defer r.deleteGroups(group)
		return r.joinAndCommit(bystander, group, topic)
	})
	if !r.KeepsState {
		for chunk := range slices.Chunk(groups, 1000) {
			r.deleteGroups(chunk...)
		}
		r.deleteTopics(topic)
	}
	return summary
}

// useIDs calls use for each index, from all subtasks. The bystander starts twice a second
// meanwhile, and once more at the end.
func (r *run) useIDs(count int, use, startBystander func(index int) error) (*outcomes, string) {
	var counts outcomes
	var isDone atomic.Bool
	go func() {
		inParallel(subtasks, func(first int) {
			for index := first; index < count; index += subtasks {
				counts.add(r.outcomeOf(use(index)))
			}
		})
		isDone.Store(true)
	}()
	starts := 0
	var longest time.Duration
	for ticks := time.Tick(500 * time.Millisecond); ; <-ticks {
		isLast := isDone.Load()
		start := time.Now()
		err := startBystander(starts)
		if err != nil && r.HasRestarts {
			err = process.Retry(func() error { return startBystander(starts) })
		}
		if err != nil {
			fail("the bystander failed after %v: %v", &counts, err)
		}
		starts++
		longest = max(longest, time.Since(start))
		if isLast {
			break
		}
	}
	summary := fmt.Sprintf("%v; %d bystanders took at most %.1f s", &counts, starts, longest.Seconds())
	if counts.count(kerr.PolicyViolation.Message) > 0 && r.Binary != "" && !r.HasRestarts {
		summary += "; " + r.reportedLimits()
	}
	return &counts, summary
}

// commitTransaction writes one record to each partition.
func (r *run) commitTransaction(id, topic string) error {
	producer := r.newClient(kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer producer.Close()
	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	records := make([]*kgo.Record, sinkPartitions)
	for partition := range records {
		records[partition] = &kgo.Record{Topic: topic, Partition: int32(partition), Value: payload(10)}
	}
	if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
		// If the abort fails too, the transaction times out.
		producer.EndTransaction(ctx, kgo.TryAbort)
		return err
	}
	return producer.EndTransaction(ctx, kgo.TryCommit)
}

// joinAndCommit reads the first record of a topic, commits it, and leaves the group.
func (r *run) joinAndCommit(clientID, group, topic string) error {
	consumer := r.newClient(kgo.ClientID(clientID), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.DisableAutoCommit())
	defer consumer.Close()
	pollCtx, cancel := context.WithTimeout(ctx, process.Timeout)
	defer cancel()
	for {
		fetches := consumer.PollFetches(pollCtx)
		if err := fetches.Err(); err != nil {
			return err
		}
		if fetches.NumRecords() > 0 {
			return consumer.CommitRecords(ctx, fetches.Records()...)
		}
	}
}

func bystanderName(index int) string { return fmt.Sprintf("%s-%d-%d", bystander, os.Getpid(), index) }

// applicationName differs in its letters. Names that differ only in a number belong to one
// application, which may create only a few groups beyond the limit, even if it deletes them.
func applicationName(index int) string {
	const letters = 26
	suffix := []rune{'a' + rune(index/letters%letters), 'a' + rune(index%letters)}
	return fmt.Sprintf("%s-%s-%d", bystander, string(suffix), os.Getpid())
}

func randomUUID() string {
	var id [16]byte
	rand.Read(id[:])
	// The version and the variant.
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
