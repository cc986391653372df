// Keeps the balances. A record's key is the account, and its payload the amount.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"outbox-worker/inbox"
)

var worker = inbox.Worker{Consumer: "billing", Handlers: map[string]inbox.Handler{"deposits": add(1), "refunds": add(-1)}}

func add(sign int) inbox.Handler {
	return func(ctx context.Context, tx pgx.Tx, record inbox.Record) (any, error) {
		_, err := tx.Exec(ctx, `INSERT INTO balances VALUES ($1, $2 * $3::text::bigint)
			ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`, record.Key, sign, record.Payload)
		return nil, err
	}
}

func main() {
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err == nil {
		err = worker.Run(stop, config)
	}
	if err != nil {
		log.Fatal(err)
	}
}
