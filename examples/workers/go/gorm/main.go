// The deposits of ../main.go with GORM. The handler writes through `tx`. A write through `orm` could take effect twice.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"outbox-worker/inbox"
)

type Balance struct {
	Account string `gorm:"primaryKey"`
	Balance int
}

// withGORM gives a handler a session of GORM in the record's transaction.
func withGORM(orm *gorm.DB, handler func(tx *gorm.DB, record inbox.Record) error) inbox.SQLHandler {
	return func(ctx context.Context, sqlTx *sql.Tx, record inbox.Record) (any, error) {
		tx := orm.WithContext(ctx)
		tx.Statement.ConnPool = sqlTx
		return nil, handler(tx, record)
	}
}

func deposit(tx *gorm.DB, record inbox.Record) error {
	amount, err := strconv.Atoi(string(record.PayloadBytes))
	if err != nil {
		return err
	}
	row := Balance{Account: string(record.KeyBytes)}
	if err := tx.FirstOrCreate(&row).Error; err != nil {
		return err
	}
	if err := tx.Model(&row).Update("balance", gorm.Expr("balance + ?", amount)).Error; err != nil {
		return err
	}
	return tx.Exec("SELECT outbox.enqueue('receipts', ?::text, ?::text)", record.Payload, record.Key).Error
}

func main() {
	config, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db := stdlib.OpenDB(*config.ConnConfig)
	db.SetMaxIdleConns(8) // One for each handler. By default all but two are closed after each record.
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db}))
	if err != nil {
		log.Fatal(err)
	}

	worker := inbox.Worker{Consumer: "billing", DB: db, SQLHandlers: map[string]inbox.SQLHandler{"deposits": withGORM(orm, deposit)}}
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	if err := worker.Run(stop, config); err != nil {
		log.Fatal(err)
	}
}
