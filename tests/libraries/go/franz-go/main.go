// The defaults of franz-go are also its safest settings.
package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
	"libraries/ledger"
)

func main() {
	if ledger.IsProducer {
		produce(context.Background())
	} else {
		consume(context.Background())
	}
}

func produce(ctx context.Context) {
	client := ledger.Must(kgo.NewClient(kgo.SeedBrokers(ledger.Servers...)))
	ledger.Produce(func(key, id []byte) {
		record := &kgo.Record{Topic: "orders", Key: key, Value: id}
		client.Produce(ctx, record, func(_ *kgo.Record, err error) { ledger.Report(id, err) })
	})
	ledger.Warn(client.Flush(ctx))
}

func consume(ctx context.Context) {
	client := ledger.Must(kgo.NewClient(kgo.SeedBrokers(ledger.Servers...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders")))
	for {
		fetches := client.PollFetches(ctx)
		ledger.Warn(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { ledger.Process(record.Value) })
	}
}
