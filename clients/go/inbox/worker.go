// Package inbox gives each record of a consumer's inboxes to the handler of its subscription.
// The handler's transaction also completes the record, so each record takes effect once.
package inbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Version is that of outbox.
const Version = "1.1.0"

// Record has columns of outbox.receive().
type Record struct {
	Lease, RecordID, Subscription, Topic string
	Partition, Offset                    int64
	Key, Payload, MessageID              *string // Each is nil if it is missing or is not text.
	KeyBytes, PayloadBytes               []byte
	Headers                              map[string]any
	Attempt                              int
}

// Handler runs in the transaction that completes the record, and must neither commit it nor roll it back.
// Its result is marshalled as JSON, and may be nil.
type Handler func(ctx context.Context, tx pgx.Tx, record Record) (any, error)

// SQLHandler is a Handler for database/sql, and for an ORM such as GORM that is built on it.
type SQLHandler func(ctx context.Context, tx *sql.Tx, record Record) (any, error)

// ErrDoNotRetry makes a dead record at once if a handler's error wraps it.
var ErrDoNotRetry = errors.New("do not retry")

// Worker runs the Handlers and the SQLHandlers, each for the subscription of its name.
type Worker struct {
	Consumer    string
	Handlers    map[string]Handler
	SQLHandlers map[string]SQLHandler
	DB          *sql.DB       // The transactions of the SQLHandlers begin here.
	Concurrency int           // Handlers that run at a time: 8 by default.
	LeaseTime   time.Duration // The lease of long work is extended by this at a time: 30 s by default.
	LongestWork time.Duration // After this it is no longer extended: 15 min by default.

	_ struct{} // Literals must name their fields, so that a later version can add one.
}

// Run works until stop is done, and returns when the running handlers have finished. It makes a pool of its own.
func (w Worker) Run(stop context.Context, config *pgxpool.Config) error {
	if len(w.SQLHandlers) > 0 && w.DB == nil {
		return errors.New("inbox: a Worker with SQLHandlers needs a DB")
	}
	w.Concurrency = cmp.Or(w.Concurrency, 8)
	w.LeaseTime = cmp.Or(w.LeaseTime, 30*time.Second)
	w.LongestWork = cmp.Or(w.LongestWork, 15*time.Minute)

	config = config.Copy()
	config.MaxConns = int32(w.Concurrency) + 1                              // The loop keeps one connection.
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // A PgBouncer before 1.21 has no prepared statements.
	config.ConnConfig.RuntimeParams["client_encoding"] = "UTF8"
	ctx := context.WithoutCancel(stop)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	(&loop{Worker: w, stop: stop, pool: pool, jobs: map[*job]bool{}, ended: make(chan *job, w.Concurrency)}).run(ctx)
	return nil
}
