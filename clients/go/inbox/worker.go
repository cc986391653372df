// Package inbox gives each record of a consumer's inboxes to the handler of its subscription.
// The handler's transaction also completes the record, so each record takes effect once.
package inbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Version is that of outbox.
const Version = "1.2.0"

const defaultMaxRecords = 500

// Worker runs the handlers of its four maps, each for the subscription of its name.
type Worker struct {
	Consumer         string
	Handlers         map[string]Handler
	SQLHandlers      map[string]SQLHandler
	BatchHandlers    map[string]BatchHandler
	SQLBatchHandlers map[string]SQLBatchHandler
	DB               *sql.DB        // The transactions of the handlers for database/sql begin here.
	MaxRecords       int            // In a batch: 500 by default.
	Concurrency      int            // Handlers that run at a time: 8 by default.
	LeaseTime        time.Duration  // The lease of long work is extended by this at a time: 30 s by default.
	LongestWork      time.Duration  // After this it is no longer extended: 15 min by default.
	Isolation        pgx.TxIsoLevel // Of the handlers' transactions. By default, the connection decides.

	_ struct{} // Literals must name their fields, so that a later version can add one.
}

// Run works until stop is done, and returns when the running handlers have finished. It makes a pool of its own, which calls
// config.BeforeConnect for each connection. An error is a mistake in the configuration.
func (w Worker) Run(stop context.Context, config *pgxpool.Config) error {
	running, err := w.Start(stop, config)
	if err != nil {
		return err
	}
	return running.Wait()
}

// Start is Run in the background. It returns after the first call to the database.
func (w Worker) Start(stop context.Context, config *pgxpool.Config) (*Running, error) {
	w.Concurrency = cmp.Or(w.Concurrency, 8)
	w.LeaseTime = cmp.Or(w.LeaseTime, 30*time.Second)
	w.LongestWork = cmp.Or(w.LongestWork, 15*time.Minute)
	w.MaxRecords = cmp.Or(w.MaxRecords, defaultMaxRecords)
	l := &loop{Worker: w, jobs: map[*job]bool{}}
	if err := l.takeHandlers(); err != nil {
		return nil, err
	} else if err := l.check(); err != nil {
		return nil, err
	}
	ctx := context.WithValue(context.WithoutCancel(stop), isolationKey{}, w.Isolation)
	pool, err := pgxpool.NewWithConfig(ctx, w.poolConfig(config))
	if err != nil {
		return nil, err
	}
	l.pool, l.ended = pool, make(chan *job, w.Concurrency)
	l.stop, l.cancel = context.WithCancel(stop)
	if _, err := l.tryTurn(ctx); err != nil {
		l.close(ctx)
		return nil, err
	}
	running := &Running{loop: l, done: make(chan struct{})}
	go func() {
		defer close(running.done)
		running.err = l.run(ctx)
	}()
	return running, nil
}

func (l *loop) takeHandlers() (err error) {
	if l.ofPgx, err = handlersOf(l.Handlers, l.BatchHandlers); err != nil {
		return err
	} else if l.ofSQL, err = handlersOf(l.SQLHandlers, l.SQLBatchHandlers); err != nil {
		return err
	}
	for name := range l.ofPgx {
		delete(l.ofSQL, name)
	}
	l.singly = append(namesOf(l.ofPgx, false), namesOf(l.ofSQL, false)...)
	l.inBatches = append(namesOf(l.ofPgx, true), namesOf(l.ofSQL, true)...)
	return nil
}

func (l *loop) check() error {
	switch {
	case l.Consumer == "":
		return errors.New("inbox: Consumer must be the name of a subscription or a consumer")
	case len(l.ofPgx)+len(l.ofSQL) == 0:
		return errors.New("inbox: a Worker needs a handler")
	case len(l.ofSQL) > 0 && l.DB == nil:
		return errors.New("inbox: a Worker with SQLHandlers or SQLBatchHandlers needs a DB")
	case l.Concurrency < 1 || l.Concurrency > 10_000:
		return errors.New("inbox: Concurrency must be from 1 to 10000")
	case l.MaxRecords < 1 || l.MaxRecords > 10_000:
		return errors.New("inbox: MaxRecords must be from 1 to 10000")
	case l.LeaseTime < time.Millisecond || l.LongestWork < time.Millisecond:
		return errors.New("inbox: LeaseTime and LongestWork must be durations such as 30 * time.Second")
	case l.Isolation != "" && !slices.Contains(levels, l.Isolation):
		return errors.New("inbox: Isolation must be pgx.ReadCommitted, pgx.RepeatableRead or pgx.Serializable")
	}
	return nil
}

func (w Worker) poolConfig(given *pgxpool.Config) *pgxpool.Config {
	config := given.Copy()
	config.MaxConns = int32(w.Concurrency) + 1 // The loop keeps one connection.
	config.ConnConfig.RuntimeParams["client_encoding"] = "UTF8"
	// A PgBouncer before 1.21 has no prepared statements. The cache of descriptions is safe with it, since it is in the client alone.
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	config.ConnConfig.DescriptionCacheCapacity = cmp.Or(config.ConnConfig.DescriptionCacheCapacity, 512)
	return config
}

// Running is a worker that was started. Any goroutine may call its methods.
type Running struct {
	loop *loop
	done chan struct{}
	err  error
}

// Healthy reports whether the worker runs, the database has answered its last call, and no handler is stuck.
func (r *Running) Healthy() bool {
	return r.loop.stop.Err() == nil && r.loop.isAnswered.Load() && !r.loop.cannotBegin.Load() && r.loop.stuck.Load() == 0
}

// Stop takes no more records, and then does what Wait does. So a handler must not call it.
func (r *Running) Stop() error {
	r.loop.cancel()
	return r.Wait()
}

// Wait returns when the worker has ended. An error is a mistake in the configuration that showed only once the database was reached.
func (r *Running) Wait() error {
	<-r.done
	return r.err
}
