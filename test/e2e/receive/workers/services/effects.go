// The test service that ../__init__.py describes. It replaces main.go of the example. Its argument is pgx, sql or gorm.
// A payload with the field panic panics. With a second argument, it handles a record in a transaction of a test.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"outbox-worker/inbox"
)

type transaction struct {
	exec   func(statement string, values ...any) error
	inner  func(work func(transaction) error) error
	commit func() error
}

func ofPgx(ctx context.Context, tx pgx.Tx) transaction {
	return transaction{
		exec: func(statement string, values ...any) error { _, err := tx.Exec(ctx, statement, values...); return err },
		inner: func(work func(transaction) error) error {
			return pgx.BeginFunc(ctx, tx, func(inner pgx.Tx) error { return work(ofPgx(ctx, inner)) })
		},
		commit: func() error { return tx.Commit(ctx) },
	}
}

func ofSQL(ctx context.Context, tx *sql.Tx) (self transaction) {
	return transaction{
		exec: func(statement string, values ...any) error {
			_, err := tx.ExecContext(ctx, statement, values...)
			return err
		},
		inner: func(work func(transaction) error) error { // database/sql has no savepoints of its own.
			must(tx.Exec("SAVEPOINT own"))
			err := work(self)
			if err != nil {
				must(tx.Exec("ROLLBACK TO own"))
			}
			return err
		},
		commit: tx.Commit,
	}
}

func ofGORM(tx *gorm.DB) transaction {
	return transaction{
		exec: func(statement string, values ...any) error { return tx.Exec(statement, values...).Error },
		inner: func(work func(transaction) error) error {
			return tx.Transaction(func(inner *gorm.DB) error { return work(ofGORM(inner)) })
		},
		commit: func() error { return tx.Commit().Error },
	}
}

func handle(tx transaction, record inbox.Record) (any, error) {
	var order struct {
		N                       int
		Inner                   string
		Before, After           []string
		SleepMs                 time.Duration `json:"sleep_ms"`
		FailUntil               int           `json:"fail_until"`
		GiveUp                  string        `json:"give_up"`
		Careless, Commit, Panic bool
	}
	if err := json.Unmarshal(record.PayloadBytes, &order); err != nil {
		return nil, err
	}
	write := func(tx transaction) error {
		const insert = "INSERT INTO effects (subscription, key, n, attempt) VALUES ($1, $2, $3, $4)"
		if err := tx.exec(insert, record.Subscription, record.Key, order.N, record.Attempt); err != nil {
			return err
		}
		return tx.exec("SELECT outbox.enqueue('receipts', $1::text, $2::text)", record.Payload, record.Key)
	}
	for _, statement := range order.Before {
		if err := tx.exec(statement); err != nil {
			return nil, err
		}
	}
	if order.Inner == "rollback" {
		_ = tx.inner(func(inner transaction) error { return errors.Join(write(inner), errors.New("undo")) })
	}
	var err error
	if order.Inner == "" {
		err = write(tx)
	} else {
		err = tx.inner(write)
	}
	for _, statement := range order.After {
		if refusal := tx.exec(statement); !order.Careless {
			err = errors.Join(err, refusal)
		}
	}
	if order.Commit {
		err = errors.Join(err, tx.commit())
	}
	time.Sleep(order.SleepMs * time.Millisecond)
	switch {
	case err != nil:
		return nil, err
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

func forEach[H any](handler H) map[string]H {
	return map[string]H{"deposits": handler, "refunds": handler, "closures": handler}
}

func inTest(worker inbox.Worker) {
	ctx, tx := context.Background(), must(worker.DB.Begin())
	must(tx.Exec(`SELECT outbox.add_record_for_tests('deposits', '{"n": 1}', 'ann')`))
	must(0, worker.HandleWaitingSQL(ctx, tx))
	must(tx.Exec(`SELECT outbox.add_record_for_tests('deposits', '{"n": 2, "fail_until": 9}', 'bo')`))
	for range 2 { // The record is given back, so it fails again.
		if err := worker.HandleWaitingSQL(ctx, tx); fmt.Sprint(err) != "attempt 1 fails" {
			log.Fatal("not the handler's error: ", err)
		}
	}
	must(tx.Exec("SELECT 1 / (count(*) = 1)::integer FROM effects"))
}

func main() {
	config := must(pgxpool.ParseConfig(os.Getenv("DATABASE_URL")))
	worker := inbox.Worker{Consumer: "billing"}
	if os.Args[1] == "pgx" {
		worker.Handlers = forEach[inbox.Handler](func(ctx context.Context, tx pgx.Tx, record inbox.Record) (any, error) {
			return handle(ofPgx(ctx, tx), record)
		})
	} else {
		ofHandlers := config.ConnConfig.Copy()
		ofHandlers.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // Debian's PgBouncer has no prepared statements.
		ofHandlers.RuntimeParams["client_encoding"] = "UTF8"
		worker.DB = stdlib.OpenDB(*ofHandlers)
		orm := must(gorm.Open(postgres.New(postgres.Config{Conn: worker.DB})))
		worker.SQLHandlers = forEach[inbox.SQLHandler](func(ctx context.Context, sqlTx *sql.Tx, record inbox.Record) (any, error) {
			if os.Args[1] == "sql" {
				return handle(ofSQL(ctx, sqlTx), record)
			}
			tx := orm.WithContext(ctx)
			tx.Statement.ConnPool = sqlTx
			return handle(ofGORM(tx), record)
		})
	}
	if len(os.Args) > 2 {
		inTest(worker)
		return
	}
	worker.Concurrency = must(strconv.Atoi(os.Getenv("CONCURRENCY")))
	worker.LeaseTime = must(time.ParseDuration(os.Getenv("LEASE_SECONDS") + "s"))
	worker.LongestWork = must(time.ParseDuration(os.Getenv("LONGEST_WORK_SECONDS") + "s"))
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	must(0, worker.Run(stop, config))
}
