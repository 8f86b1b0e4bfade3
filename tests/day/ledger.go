// Compares what was acknowledged to the canary with what the cluster stores at the end of the day.

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"day/process"
	"day/workload"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

type position struct {
	partition int32
	offset    int64
}

type ledger struct {
	// By record id.
	acknowledged map[int64]position
	// By partition, the last acknowledged commit.
	committed map[int32]int64
}

func (l ledger) check(bootstrap []string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap...), kgo.ConsumeTopics(workload.Canary))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), process.Timeout)
	defer cancel()
	stored, err := readCanaryTopic(ctx, client)
	if err != nil {
		return err
	}
	for id, expected := range l.acknowledged {
		if actual, found := stored[id]; !found || actual != expected {
			return fmt.Errorf("record %d is not at %+v, where it was acknowledged", id, expected)
		}
	}
	offsets, err := kadm.NewClient(client).FetchOffsets(ctx, workload.Canary)
	if err != nil {
		return err
	}
	for partition, expected := range l.committed {
		if actual := offsets[workload.Canary][partition].At; actual < expected {
			return fmt.Errorf("the commit of partition %d went back from %d to %d", partition, expected, actual)
		}
	}
	return nil
}

func readCanaryTopic(ctx context.Context, client *kgo.Client) (map[int64]position, error) {
	var ends kadm.ListedOffsets
	err := process.Retry(func() (err error) {
		ends, err = kadm.NewClient(client).ListEndOffsets(ctx, workload.Canary)
		return cmp.Or(err, ends.Error())
	})
	if err != nil {
		return nil, err
	}
	total := 0
	ends.Each(func(end kadm.ListedOffset) { total += int(end.Offset) })
	stored := map[int64]position{}
	for len(stored) < total {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("after %d of %d records: %w", len(stored), total, err)
		}
		for _, record := range fetches.Records() {
			id := int64(binary.BigEndian.Uint64(record.Key))
			if _, found := stored[id]; found {
				return nil, fmt.Errorf("record %d is stored twice", id)
			}
			stored[id] = position{record.Partition, record.Offset}
		}
	}
	return stored, nil
}
