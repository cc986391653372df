// Package inbox gives each record of a consumer's inboxes to the handler of its subscription. Copy this file as it is.
package inbox

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Record has columns of outbox.receive().
type Record struct {
	Lease, RecordID, Subscription, Topic string
	Partition, Offset                    int64
	Key, Payload, MessageID              *string // Each is nil if it is missing or is not text.
	KeyBytes, PayloadBytes               []byte
	Headers                              map[string]any
	Attempt                              int
}

// Handler runs in the transaction that completes the record. Its result is marshalled as JSON, and may be nil.
type Handler func(ctx context.Context, tx pgx.Tx, record Record) (any, error)

// ErrDoNotRetry makes a dead record at once if a handler's error wraps it.
var ErrDoNotRetry = errors.New("do not retry")

// Worker runs the Handlers, each for the subscription of its name.
type Worker struct {
	Consumer    string
	Handlers    map[string]Handler
	Concurrency int           // Handlers that run at a time: 8 by default.
	LeaseTime   time.Duration // The lease of long work is extended by this at a time: 30 s by default.
	LongestWork time.Duration // After this it is no longer extended: 15 min by default.

	inHandler *sync.Map // Has the ids of the records whose handlers run.
}

type job struct {
	Record
	log               *slog.Logger // It names neither the key nor the payload, which may be personal data.
	beganAt, extendAt time.Time
	letGo             atomic.Bool // The lease is no longer extended.
	hasBegun          bool        // The handler was called.
}

const receive = `SELECT lease, record_id, subscription, topic, partition, "offset",
	key, payload, message_id, key_bytes, payload_bytes, headers, attempt FROM outbox.receive($1, $2, $3::interval)`

const leaseRanOut = "SELECT true FROM outbox.inbox WHERE record_id = $1 AND error_code = '57014'"

// Anybody may have written the header, so only one of the right form is passed on. Other headers of the setting stay.
const passOnTrace = `SELECT set_config('outbox.headers', jsonb_strip_nulls(
	coalesce(nullif(current_setting('outbox.headers', true), ''), '{}')::jsonb ||
	jsonb_build_object('traceparent', substring($1::text FROM '^[0-9a-f-]{55}$')))::text, true)`

// Run works until stop is done, and returns when the running handlers have finished. It makes a pool of its own.
func (w Worker) Run(stop context.Context, config *pgxpool.Config) error {
	ctx, places, config := context.WithoutCancel(stop), cmp.Or(w.Concurrency, 8), config.Copy()
	w.LeaseTime = cmp.Or(w.LeaseTime, 30*time.Second)
	w.inHandler = new(sync.Map)
	// The handlers cannot take the loop's connection. A PgBouncer before 1.21 has no prepared statements.
	config.MaxConns, config.ConnConfig.DefaultQueryExecMode = int32(places)+1, pgx.QueryExecModeCacheDescribe
	db, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer db.Close()
	jobs, ended := map[*job]bool{}, make(chan *job, places)
	var suspect *job // Its record may kill the process, so no other job begins beside it.
	for stop.Err() == nil || len(jobs) > 0 {
		wait, err := w.extendLeases(ctx, db, jobs)
		runsAlone := jobs[suspect] && time.Since(suspect.beganAt) < w.LeaseTime
		if err == nil && stop.Err() == nil && !runsAlone && len(jobs) < places {
			var records []Record
			records, err = call(ctx, db, pgx.RowToStructByPos[Record], receive, w.Consumer, places-len(jobs), wait)
			for _, record := range records {
				log := slog.With("subscription", record.Subscription, "record", record.RecordID, "attempt", record.Attempt,
					"topic", record.Topic, "partition", record.Partition, "offset", record.Offset)
				j := &job{Record: record, log: log, beganAt: time.Now(), extendAt: time.Now().Add(time.Second)}
				jobs[j] = true
				go func() { w.work(ctx, db, j, stop.Err() != nil); ended <- j }()
				if len(records) == 1 && j.Attempt >= 3 {
					if found, _ := call(ctx, db, pgx.RowTo[bool], leaseRanOut, j.RecordID); len(found) > 0 {
						suspect = j
					}
				}
			}
		} else if err == nil && len(jobs) > 0 {
			select {
			case j := <-ended:
				delete(jobs, j)
			case <-time.After(wait):
			}
		}
		if err != nil {
			slog.Warn("trying again in a second", "error", err)
			time.Sleep(time.Second)
		}
		for len(ended) > 0 {
			delete(jobs, <-ended)
		}
	}
	return nil
}

// HandleWaiting is for tests. It handles all waiting records in tx, and returns the first error of a handler.
func (w Worker) HandleWaiting(ctx context.Context, tx pgx.Tx) error {
	for {
		rows, _ := tx.Query(ctx, receive, w.Consumer, 1, "0") // CollectRows returns the error.
		records, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Record])
		if err != nil || len(records) == 0 {
			return err
		}
		j := &job{Record: records[0]}
		if err := pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error { return w.handle(ctx, savepoint, j) }); err != nil {
			_, snoozeErr := tx.Exec(ctx, "SELECT outbox.snooze($1, '0')", j.Lease) // A leased record would block its key.
			return errors.Join(err, snoozeErr)
		}
	}
}

// extendLeases returns the time until it must be called again.
func (w Worker) extendLeases(ctx context.Context, db *pgxpool.Pool, jobs map[*job]bool) (time.Duration, error) {
	wait := time.Second
	for j := range jobs {
		if time.Since(j.beganAt) > cmp.Or(w.LongestWork, 15*time.Minute) && !j.letGo.Swap(true) {
			j.log.Error("the work takes too long, so its lease will run out")
		}
		if j.letGo.Load() {
			continue
		}
		if time.Now().After(j.extendAt) {
			if _, err := call(ctx, db, pgx.RowTo[bool], "SELECT outbox.extend_lease($1, $2)", j.Lease, w.LeaseTime); err != nil {
				return 0, err
			}
			j.extendAt = time.Now().Add(w.LeaseTime / 3)
		}
		wait = min(wait, max(0, time.Until(j.extendAt)))
	}
	return wait, nil
}

func (w Worker) work(ctx context.Context, db *pgxpool.Pool, j *job, isStopping bool) {
	giveBack := func(sql string, values ...any) {
		j.letGo.Store(true)
		if _, err := call(ctx, db, pgx.RowTo[bool], sql, values...); err != nil {
			j.log.Error("the record comes again when its lease has run out", "error", err)
		}
	}
	if isStopping {
		giveBack("SELECT outbox.snooze($1, '0')", j.Lease)
	} else if w.Handlers[j.Subscription] == nil {
		j.log.Warn("the subscription has no handler, so the record is snoozed")
		giveBack("SELECT outbox.snooze($1, '1 min')", j.Lease)
		time.Sleep(time.Second) // The record keeps its place, or the worker would spin over the whole backlog.
	} else if _, stillRuns := w.inHandler.LoadOrStore(j.RecordID, true); stillRuns {
		// A handler that hangs would otherwise take one more place with each attempt.
		giveBack("SELECT outbox.fail($1, 'the handler of an earlier attempt still runs', true, 'StillRunning')", j.Lease)
	} else if err := w.handleInTransaction(ctx, db, j); !j.hasBegun {
		j.log.Error("the transaction could not begin, so the record keeps its attempt", "error", err)
		giveBack("SELECT outbox.snooze($1, '1 s')", j.Lease)
	} else if err != nil {
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "OX003" {
			j.log.Info("the record was finished elsewhere, so this work is rolled back")
			return
		}
		j.log.Error("the record has failed", "error", err)
		reason, retry := strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", " "), "?"), !errors.Is(err, ErrDoNotRetry)
		for errors.Unwrap(err) != nil {
			err = errors.Unwrap(err)
		}
		giveBack("SELECT outbox.fail($1, $2, $3, $4)", j.Lease, reason, retry, fmt.Sprintf("%.60T", err))
	}
}

func (w Worker) handleInTransaction(ctx context.Context, db *pgxpool.Pool, j *job) error {
	defer w.inHandler.Delete(j.RecordID) // Before the record is given back, since it can come again at once.
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return w.handle(ctx, tx, j) })
}

func (w Worker) handle(ctx context.Context, tx pgx.Tx, j *job) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
	}()
	trace, _ := j.Headers["traceparent"].(string)
	if _, err := tx.Exec(ctx, passOnTrace, trace); err != nil {
		return err
	}
	j.hasBegun = true
	result, err := w.Handlers[j.Subscription](ctx, tx, j.Record)
	if err != nil {
		return err
	}
	answer, err := json.Marshal(result)
	if err != nil {
		return err
	}
	j.letGo.Store(true) // complete locks the record, and extend_lease would wait for the commit.
	_, err = tx.Exec(ctx, "SELECT outbox.complete($1, nullif($2::jsonb, 'null'))", j.Lease, answer)
	return err
}

// call sets the isolation level for one statement, because behind PgBouncer a session's setting would reach other clients.
func call[T any](ctx context.Context, db *pgxpool.Pool, row pgx.RowToFunc[T], sql string, values ...any) (all []T, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // A server that has vanished sends no error.
	defer cancel()
	var batch pgx.Batch
	batch.Queue("SET transaction_isolation = 'read committed'")
	batch.Queue(sql, values...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, row)
		return err
	})
	if err := db.SendBatch(ctx, &batch).Close(); err != nil {
		return nil, err
	}
	return all, nil
}
