// Copies orders to a table. While the database is down, it keeps them in memory for a later attempt.
//
// Mistake: it commits their offsets meanwhile. An outage alone loses nothing, nor does a crash.

package main

import (
	"context"
	"log"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

func runWarehouse(ctx context.Context, db *pgxpool.Pool) error {
	client, err := consumeOrders("warehouse")
	if err != nil {
		return err
	}
	defer client.Close()
	var pending []string
	for ctx.Err() == nil {
		polling, cancel := context.WithTimeout(ctx, time.Second)
		for record := range client.PollFetches(polling).RecordsAll() {
			pending = append(pending, string(record.Key))
		}
		cancel()
		if len(pending) == 0 {
			continue
		}
		// The last attempt, after SIGTERM, must not be cancelled.
		insert := "INSERT INTO orders SELECT unnest($1::text[]) ON CONFLICT DO NOTHING"
		if _, err := db.Exec(context.WithoutCancel(ctx), insert, pending); err != nil {
			log.Printf("keeping %d orders for later: %v", len(pending), err)
		} else {
			pending = nil
		}
		if !isFixed || len(pending) == 0 {
			commit(ctx, client)
		}
	}
	return nil
}
