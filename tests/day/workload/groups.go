// Ordinary consumer groups, and a tool that monitors them.

package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func manyGroups(r *run) string {
	topic := r.uniqueName(0)
	r.createTopic(topic, 6, balanced)
	defer r.deleteTopics(topic)
	fleet := r.newFleet(topic, librdkafka, java, franzGo)
	r.begin()
	groups := make([]string, r.scaled(50))
	for index := range groups {
		groups[index] = r.uniqueName(index)
		fleet.add(groups[index], groups[index])
	}
	records := r.trickle(topic)
	fleet.await(records)
	fleet.stop()
	r.deleteGroups(groups...)
	return fmt.Sprintf("%d groups read %d records each", len(groups), records)
}

// rebalances has members that stay, and members that are replaced soon after they have joined.
func rebalances(r *run) string {
	name := r.uniqueName(0)
	r.createTopic(name, 24, balanced)
	defer r.deleteTopics(name)
	r.begin()
	var group received
	var generation atomic.Int32
	join := func() *kgo.Client {
		joined := make(chan struct{})
		var once sync.Once
		onAssigned := func(_ context.Context, member *kgo.Client, _ map[string][]int32) {
			_, current := member.GroupMetadata()
			generation.Store(current)
			once.Do(func() { close(joined) })
		}
		member := r.consume(name, group.addRecord, kgo.ConsumerGroup(name), kgo.OnPartitionsAssigned(onAssigned))
		<-joined
		return member
	}
	records := sync.OnceValue(func() int { return r.trickle(name) })
	go records()
	inParallel(2*r.scaled(6), func(index int) {
		if index%2 == 0 {
			defer join().Close()
			group.await("the group", records())
		} else {
			r.repeat(500*time.Millisecond, func(int) { join().Close() })
		}
	})
	r.deleteGroups(name)
	return fmt.Sprintf("%d generations", generation.Load())
}

// monitoring polls what a lag exporter does. Other workloads delete their topics and groups at any
// time, so only those of the canary must be free of errors.
func monitoring(r *run) string {
	r.begin()
	poll := func() error {
		starts, _ := r.admin.ListStartOffsets(ctx)
		ends, _ := r.admin.ListEndOffsets(ctx)
		groups, groupsErr := r.admin.ListGroups(ctx)
		r.admin.DescribeGroups(ctx, groups.Groups()...)
		commits := r.admin.FetchManyOffsets(ctx, groups.Groups()...)
		_, sizesErr := r.admin.DescribeAllLogDirs(ctx, nil)
		if len(starts[Canary]) != canaryPartitions || len(ends[Canary]) != canaryPartitions ||
			len(commits[Canary].Fetched) == 0 {
			return errors.New("offsets of the canary are missing")
		}
		return cmp.Or(groupsErr, sizesErr)
	}
	interval := time.Second / time.Duration(r.scaled(5))
	return fmt.Sprintf("%d polls", r.repeat(interval, func(int) { eventually(poll) }))
}

// trickle writes 100 kB/s for the duration, and returns the number of records.
func (r *run) trickle(topic string) int {
	defer func() { check(r.client.Flush(ctx)) }()
	return r.repeat(100*time.Millisecond, func(index int) {
		record := &kgo.Record{Topic: topic, Key: fmt.Append(nil, index), Value: payload(10_000)}
		r.client.Produce(ctx, record, requireSuccess)
	})
}

// deleteGroups skips a group whose member could not leave. The broker expires it later.
func (r *run) deleteGroups(groups ...string) {
	eventually(func() error {
		results, err := r.admin.DeleteGroups(ctx, groups...)
		for _, result := range results {
			isSkipped := errors.Is(result.Err, kerr.GroupIDNotFound) || errors.Is(result.Err, kerr.NonEmptyGroup)
			if result.Err != nil && !isSkipped {
				return fmt.Errorf("deleting group %s: %w", result.Group, result.Err)
			}
		}
		return err
	})
}
