package main

import (
	"context"
	"log"
	"log/slog"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

type effect struct{ Key string }

func (effect) Kind() string { return "effect" }

// withRiver takes the arguments "fill JOBS KEYS", "in-transaction" or "afterwards".
func withRiver(ctx context.Context, config *pgxpool.Config, handlers int, arguments []string) {
	config.MaxConns = int32(handlers) + 4 // Beside the handlers, River fetches, completes, listens and maintains.
	pool := must(pgxpool.NewWithConfig(ctx, config))
	driver, workers := riverpgxv5.New(pool), river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, job *river.Job[effect]) error {
		if arguments[0] == "afterwards" {
			_, err := pool.Exec(ctx, insert, job.Args.Key)
			return err
		}
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, insert, job.Args.Key)
			if err == nil {
				_, err = river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
			}
			return err
		})
	}))
	quiet := slog.New(slog.DiscardHandler)
	client := must(river.NewClient(driver, &river.Config{
		FetchCooldown: time.Millisecond, Logger: quiet, Workers: workers,
		Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: handlers}},
	}))
	if arguments[0] == "fill" {
		must(must(rivermigrate.New(driver, &rivermigrate.Config{Logger: quiet})).Migrate(ctx, rivermigrate.DirectionUp, nil))
		jobs, keys := make([]river.InsertManyParams, must(strconv.Atoi(arguments[1]))), must(strconv.Atoi(arguments[2]))
		for n := range jobs {
			jobs[n].Args = effect{"key-" + strconv.Itoa(n%keys)}
		}
		must(client.InsertManyFast(ctx, jobs))
		return
	}
	if err := client.Start(ctx); err != nil {
		log.Fatal(err)
	}
	<-client.Stopped()
}
