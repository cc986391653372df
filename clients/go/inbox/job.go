package inbox

// A job is one attempt of a record. This file decides what becomes of the record.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"
)

type job struct {
	Record
	ctx               context.Context
	cancel            context.CancelFunc // It cuts the job's connection.
	beganAt, extendAt time.Time
	isLetGo           bool    // The lease is no longer extended.
	hasBegun          bool    // The handler was called.
	giveBack          *change // It is nil if the record is finished.
}

// change is a call of an SQL function, whose first argument is the lease.
type change struct {
	call   string
	values []any
}

func newJob(ctx context.Context, record Record) *job {
	j := &job{Record: record, beganAt: time.Now(), extendAt: time.Now().Add(time.Second)}
	j.ctx, j.cancel = context.WithCancel(ctx)
	return j
}

// log names neither the key nor the payload, which may be personal data.
func (j *job) log() *slog.Logger {
	return slog.With("subscription", j.Subscription, "record", j.RecordID, "attempt", j.Attempt,
		"topic", j.Topic, "partition", j.Partition, "offset", j.Offset)
}

// work runs in the job's goroutine, and returns the call that gives the record back.
func (l *loop) work(j *job, stillRuns bool) *change {
	var err error
	switch {
	case l.stop.Err() != nil:
		return &change{call: "snooze($1, '0')"}
	case stillRuns: // A handler that hangs would otherwise take one more place with each attempt.
		return &change{call: "fail($1, 'the handler of an earlier attempt still runs', true, 'StillRunning')"}
	case l.Handlers[j.Subscription] != nil:
		err = j.inPgx(l.pool, l.closedTx, l.Handlers[j.Subscription])
	case l.SQLHandlers[j.Subscription] != nil:
		err = j.inSQL(l.DB, l.SQLHandlers[j.Subscription])
	default:
		j.log().Warn("the subscription has no handler here, so the record is left to other workers")
		return j.rest("snooze($1, '1 min')")
	}
	switch {
	case err == nil:
		return nil
	case !j.hasBegun:
		j.log().Error("the transaction could not begin, so the record keeps its attempt", "error", err)
		return j.rest("snooze($1, '0')")
	case errors.Is(err, errTransactionEnded):
		j.log().Error("the record has failed", "error", err)
		return failure(err, false, "TransactionEnded")
	case sqlState(err) == leaseEnded:
		j.log().Info("the record was finished elsewhere, so this work is rolled back")
		return nil
	}
	j.log().Error("the record has failed", "error", err)
	innermost := err
	for errors.Unwrap(innermost) != nil {
		innermost = errors.Unwrap(innermost)
	}
	return failure(err, !errors.Is(err, ErrDoNotRetry), fmt.Sprintf("%.60T", innermost))
}

// rest keeps the job's place for a second, or the worker would spin over the whole backlog.
func (j *job) rest(call string) *change {
	time.Sleep(time.Second)
	return &change{call: call}
}

func failure(err error, retry bool, code string) *change {
	reason := strings.ToValidUTF8(strings.ReplaceAll(err.Error(), "\x00", " "), "?") // As text that PostgreSQL accepts.
	return &change{"fail($1, $2, $3, $4)", []any{reason, retry, code}}
}
