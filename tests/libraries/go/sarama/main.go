package main

import (
	"context"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"libraries/ledger"
)

func main() {
	if ledger.IsProducer {
		produce(sarama.NewConfig())
	} else {
		consume(sarama.NewConfig())
	}
}

func produce(config *sarama.Config) {
	config.Producer.Return.Successes = true
	if ledger.Settings == "safest" {
		config.Producer.RequiredAcks = sarama.WaitForAll
		config.Producer.Idempotent = true
		config.Net.MaxOpenRequests = 1
		config.Producer.Retry.Max = 1000
		config.Producer.Retry.Backoff = 500 * time.Millisecond
	}
	producer := ledger.Must(sarama.NewAsyncProducer(ledger.Servers, config))
	var pending sync.WaitGroup
	go func() {
		for message := range producer.Successes() {
			ledger.Report(message.Value.(sarama.ByteEncoder), nil)
			pending.Done()
		}
	}()
	go func() {
		for failure := range producer.Errors() {
			ledger.Report(failure.Msg.Value.(sarama.ByteEncoder), failure.Err)
			pending.Done()
		}
	}()
	ledger.Produce(func(key, id []byte) {
		pending.Add(1)
		producer.Input() <- &sarama.ProducerMessage{Topic: "orders", Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(id)}
	})
	// Close would fail the records that wait for a retry.
	pending.Wait()
}

func consume(config *sarama.Config) {
	if ledger.Settings == "safest" {
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
	}
	group := ledger.Must(sarama.NewConsumerGroup(ledger.Servers, "billing", config))
	for {
		ledger.Warn(group.Consume(context.Background(), []string{"orders"}, handler{}))
	}
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		ledger.Process(message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}
