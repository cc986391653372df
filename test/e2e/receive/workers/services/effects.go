// The test service that ../__init__.py describes. It replaces main.go of the example.
// A payload with the field give_up fails with that message and is not tried again, and one with the field panic panics.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"example.com/worker/inbox"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

func handle(ctx context.Context, tx pgx.Tx, record inbox.Record) (any, error) {
	var order struct {
		N         int
		SleepMs   time.Duration `json:"sleep_ms"`
		FailUntil int           `json:"fail_until"`
		GiveUp    string        `json:"give_up"`
		Panic     bool
	}
	if err := json.Unmarshal(record.PayloadBytes, &order); err != nil {
		return nil, err
	}
	const insert = "INSERT INTO effects (subscription, key, n, attempt) VALUES ($1, $2, $3, $4)"
	if _, err := tx.Exec(ctx, insert, record.Subscription, record.Key, order.N, record.Attempt); err != nil {
		return nil, err
	}
	if _, err := tx.Exec(ctx, "SELECT outbox.enqueue('receipts', $1::text, $2::text)", record.Payload, record.Key); err != nil {
		return nil, err
	}
	time.Sleep(order.SleepMs * time.Millisecond)
	switch {
	case order.Panic:
		panic("as ordered")
	case order.GiveUp != "":
		return nil, fmt.Errorf("%s\xff: %w", order.GiveUp, inbox.ErrDoNotRetry)
	case record.Attempt <= order.FailUntil:
		return nil, fmt.Errorf("attempt %d fails", record.Attempt)
	}
	return map[string]int{"n": order.N}, nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	worker := inbox.Worker{
		Consumer:    "billing",
		Handlers:    map[string]inbox.Handler{"deposits": handle, "refunds": handle, "closures": handle},
		Concurrency: must(strconv.Atoi(os.Getenv("CONCURRENCY"))),
		LeaseTime:   must(time.ParseDuration(os.Getenv("LEASE_SECONDS") + "s")),
		LongestWork: must(time.ParseDuration(os.Getenv("LONGEST_WORK_SECONDS") + "s")),
	}
	if err := worker.Run(stop, must(pgxpool.ParseConfig(os.Getenv("DATABASE_URL")))); err != nil {
		log.Fatal(err)
	}
}
