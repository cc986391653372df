// Consumer adds each deposit (key: the account, value: the amount) to its balance, once. See docs/consumers.md.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
)

const deposit = `
	INSERT INTO balances (account, balance) VALUES ($1, $2)
	ON CONFLICT (account) DO UPDATE SET balance = balances.balance + excluded.balance`

var name = os.Getenv("CONSUMER_NAME")

func handle(ctx context.Context, db *pgx.Conn, record *kgo.Record) error {
	var id string // consume_once refuses an empty one
	for _, header := range record.Headers {
		if header.Key == "id" {
			id = string(header.Value)
		}
	}
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var first bool
		err := tx.QueryRow(ctx, "SELECT outbox.consume_once($1, $2)", name, id).Scan(&first)
		if err == nil && first {
			_, err = tx.Exec(ctx, deposit, string(record.Key), string(record.Value))
		}
		return err
	})
}

func main() {
	ctx := context.Background()
	db, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	kafka, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Getenv("KAFKA_BROKERS"), ",")...),
		kgo.ConsumerGroup(name),
		kgo.InstanceID(os.Getenv("CONSUMER_INSTANCE")),
		kgo.ConsumeTopics(os.Getenv("KAFKA_TOPIC")),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := kafka.PollRecords(ctx, 500)
		if err := fetches.Err(); err != nil {
			log.Fatal(err)
		}
		for _, record := range fetches.Records() {
			if err := handle(ctx, db, record); err != nil {
				log.Fatal(err)
			}
		}
		// Only after the database has committed. If this commit is lost, the records come again and are left out.
		if err := kafka.CommitUncommittedOffsets(ctx); err != nil {
			log.Print(err)
		}
	}
}
