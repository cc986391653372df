// Adds each deposit (key: the account, payload: the amount) to its balance, once. See docs/inbox.md.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	receive = "SELECT lease, key, payload FROM outbox.receive('billing', 10, '5 s')"
	deposit = `
		INSERT INTO balances (account, balance) VALUES ($1, $2::text::bigint)
		ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`
)

type record struct {
	Lease        string
	Key, Payload *string // Either can be NULL.
}

func handle(ctx context.Context, db *pgx.Conn, r record) error {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, deposit, r.Key, r.Payload); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "SELECT outbox.complete($1)", r.Lease)
		return err
	})
	if err != nil {
		_, err = db.Exec(ctx, "SELECT outbox.fail($1, $2)", r.Lease, err.Error())
	}
	return err
}

// work returns when its connection fails.
func work(ctx context.Context) error {
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close(ctx)
	for {
		rows, _ := db.Query(ctx, receive) // CollectRows returns the error.
		records, err := pgx.CollectRows(rows, pgx.RowToStructByPos[record])
		if err != nil {
			return err
		}
		for _, r := range records {
			if err := handle(ctx, db, r); err != nil {
				return err
			}
		}
	}
}

func main() {
	for {
		log.Printf("connecting again: %v", work(context.Background()))
		time.Sleep(time.Second)
	}
}
