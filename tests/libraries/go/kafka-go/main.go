package main

import (
	"context"

	"github.com/segmentio/kafka-go"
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
	// The default balancer ignores keys, and a synchronous write would wait a second for each record.
	writer := &kafka.Writer{Addr: kafka.TCP(ledger.Servers...), Topic: "orders", Balancer: &kafka.Hash{}, Async: true}
	writer.Completion = func(messages []kafka.Message, err error) {
		for _, message := range messages {
			ledger.Report(message.Value, err)
		}
	}
	if ledger.Settings == "safest" {
		writer.RequiredAcks = kafka.RequireAll
		writer.MaxAttempts = 1000
	}
	ledger.Produce(func(key, id []byte) {
		if err := writer.WriteMessages(ctx, kafka.Message{Key: key, Value: id}); err != nil {
			ledger.Report(id, err)
		}
	})
	ledger.Warn(writer.Close())
}

func consume(ctx context.Context) {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: ledger.Servers, GroupID: "billing", Topic: "orders"})
	next := reader.ReadMessage
	if ledger.Settings == "safest" {
		next = reader.FetchMessage
	}
	for {
		message, err := next(ctx)
		if err != nil {
			ledger.Warn(err)
			continue
		}
		ledger.Process(message.Value)
		if ledger.Settings == "safest" {
			ledger.Warn(reader.CommitMessages(ctx, message))
		}
	}
}
