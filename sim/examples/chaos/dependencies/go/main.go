// Consumers that write to PostgreSQL. Each has one mistake, unless it is started with --fixed.
//
// Usage: examples ledger|warehouse DATABASE_URL [--fixed]
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"
)

var isFixed = slices.Contains(os.Args, "--fixed")

func main() {
	examples := map[string]func(context.Context, *pgxpool.Pool) error{
		"ledger":    runLedger,
		"warehouse": runWarehouse,
	}
	if len(os.Args) < 3 || examples[os.Args[1]] == nil {
		log.Fatal("usage: examples ledger|warehouse DATABASE_URL [--fixed]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	db, err := pgxpool.New(ctx, os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if err := examples[os.Args[1]](ctx, db); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

// consumeOrders returns a member of the group, which commits offsets only on request.
func consumeOrders(group string, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")...),
		kgo.ClientID(group),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
	)...)
}

// commit only logs a failure, because a later commit includes the same offsets.
func commit(ctx context.Context, client *kgo.Client) {
	if err := client.CommitUncommittedOffsets(ctx); err != nil {
		log.Print("the commit failed: ", err)
	}
}
