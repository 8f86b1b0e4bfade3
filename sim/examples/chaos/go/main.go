// Four examples on franz-go. The first argument names one. Each has one mistake, unless it is started with --fixed.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var fixed = slices.Contains(os.Args, "--fixed")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	examples := map[string]func(context.Context){"no-idempotence": noIdempotence, "no-retries": noRetries, "commit-ahead": commitAhead, "batch-sink": batchSink}
	if len(os.Args) < 2 || examples[os.Args[1]] == nil {
		log.Fatal("usage: no-idempotence | no-retries | commit-ahead | batch-sink [--fixed]")
	}
	examples[os.Args[1]](ctx)
}

// Mistake: it retries without idempotence.
func noIdempotence(ctx context.Context) {
	produce(ctx, kgo.DisableIdempotentWrite())
}

// Mistake: it avoids duplicates by never retrying, and ignores the result of a send.
func noRetries(ctx context.Context) {
	produce(ctx, kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
}

// Mistake: it adds one to the offset, which CommitRecords does too.
func commitAhead(ctx context.Context) {
	client := connect(kgo.ConsumerGroup("audit"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit(), kgo.FetchMaxWait(time.Second))
	defer client.Close()
	for ctx.Err() == nil {
		records := client.PollFetches(ctx).Records()
		for _, record := range records {
			if !fixed {
				record.Offset++
			}
		}
		if err := client.CommitRecords(ctx, records...); err != nil && ctx.Err() == nil {
			log.Print("the group will repeat some records: ", err)
		}
	}
}

// Writes a batch once it is full or old. Mistake: the automatic commits include the records that wait in it.
func batchSink(ctx context.Context) {
	options := []kgo.Opt{kgo.ConsumerGroup("archive"), kgo.ConsumeTopics("orders"), kgo.FetchMaxWait(time.Second), kgo.AutoCommitInterval(time.Second)}
	if fixed {
		options = append(options, kgo.AutoCommitMarks())
	}
	client := connect(options...)
	defer client.Close()
	file, err := os.OpenFile("processed.txt", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	for ctx.Err() == nil {
		var batch []*kgo.Record
		filling, cancel := context.WithTimeout(ctx, 5*time.Second)
		for len(batch) < 25 && filling.Err() == nil {
			batch = append(batch, client.PollFetches(filling).Records()...)
		}
		cancel()
		var lines []byte
		for _, record := range batch {
			lines = append(append(lines, record.Key...), '\n')
		}
		if _, err := file.Write(lines); err != nil {
			log.Fatal(err)
		}
		if fixed {
			client.MarkCommitRecords(batch...)
		}
	}
}

func produce(ctx context.Context, mistakes ...kgo.Opt) {
	if fixed {
		mistakes = nil
	}
	client := connect(mistakes...)
	defer client.Close()
	for number := 0; ctx.Err() == nil; number++ {
		client.Produce(context.Background(), &kgo.Record{Topic: "orders", Key: []byte(strconv.Itoa(number))}, nil)
		time.Sleep(100 * time.Millisecond)
	}
	if err := client.Flush(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	servers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(servers...), kgo.ClientID(os.Args[1]))...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}
