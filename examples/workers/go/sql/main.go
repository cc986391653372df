// The deposits of ../main.go with database/sql. The handler writes through `tx`. A write through `db` could take effect twice.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"outbox-worker/inbox"
)

func deposit(ctx context.Context, tx *sql.Tx, record inbox.Record) (any, error) {
	_, err := tx.ExecContext(ctx, `INSERT INTO balances VALUES ($1, $2::text::bigint)
		ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`, record.Key, record.Payload)
	if err == nil {
		_, err = tx.ExecContext(ctx, "SELECT outbox.enqueue('receipts', $1::text, $2::text)", record.Payload, record.Key)
	}
	return nil, err
}

func main() {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db := stdlib.OpenDB(*config.ConnConfig)
	db.SetMaxIdleConns(8) // One for each handler. By default all but two are closed after each record.

	worker := inbox.Worker{Consumer: "billing", DB: db, SQLHandlers: map[string]inbox.SQLHandler{"deposits": deposit}}
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	if err := worker.Run(stop, config); err != nil {
		log.Fatal(err)
	}
}
