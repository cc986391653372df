package main

import (
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestARefundIsSubtractedFromTheDeposits(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	defer db.Close(ctx) // This rolls the transaction back.
	tx, err := db.Begin(ctx)
	check(err)
	_, err = tx.Exec(ctx, `SELECT outbox.add_record_for_tests('deposits', '100', 'ann');
		SELECT outbox.add_record_for_tests('refunds', '30', 'ann')`)
	check(err)

	check(worker.HandleWaiting(ctx, tx))

	var balance int
	check(tx.QueryRow(ctx, "SELECT balance FROM balances WHERE account = 'ann'").Scan(&balance))
	if balance != 70 {
		t.Errorf("the balance is %d, not 70", balance)
	}
}
