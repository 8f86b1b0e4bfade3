// Posts each order to a ledger, and stores its offset in the same transaction.
//
// Mistake: it does not check the stored offset. So an instance that has lost its partition during
// a pause posts an order that the new owner posts too.

package main

import (
	"context"
	"log"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"
)

type offsets = map[string]map[int32]kgo.Offset

func runLedger(ctx context.Context, db *pgxpool.Pool) error {
	resume := func(ctx context.Context, assigned offsets) (offsets, error) {
		for partition := range assigned["orders"] {
			var next int64
			query := "SELECT coalesce(max(next_offset), 0) FROM offsets WHERE partition = $1"
			if err := db.QueryRow(ctx, query, partition).Scan(&next); err != nil {
				return nil, err
			}
			assigned["orders"][partition] = kgo.NewOffset().At(next)
		}
		return assigned, nil
	}
	client, err := consumeOrders("ledger", kgo.AdjustFetchOffsetsFn(resume), kgo.BlockRebalanceOnPoll())
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		for record := range fetches.RecordsAll() {
			err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return post(ctx, tx, record) })
			if err != nil {
				// The supervisor starts it again, and it resumes at the stored offsets.
				return err
			}
		}
		// The group's offsets serve only the monitoring of lag.
		commit(ctx, client)
		client.AllowRebalance()
	}
	return nil
}

func post(ctx context.Context, tx pgx.Tx, record *kgo.Record) error {
	advance := `INSERT INTO offsets VALUES ($1, $2)
		ON CONFLICT (partition) DO UPDATE SET next_offset = excluded.next_offset`
	if isFixed {
		advance += " WHERE offsets.next_offset < excluded.next_offset"
	}
	advanced, err := tx.Exec(ctx, advance, record.Partition, record.Offset+1)
	if err != nil || advanced.RowsAffected() == 0 {
		return err
	}
	_, err = tx.Exec(ctx, "INSERT INTO postings VALUES ($1)", string(record.Key))
	return err
}
