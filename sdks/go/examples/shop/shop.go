// Command shop cancels orders that are not paid within an hour, and mails a receipt for the others.
//
// It needs DATABASE_URL, and a relay (`dwell outbox`) for that database. It places and pays an order, and then runs its
// worker until Ctrl-C.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"dwell.example/dwell"
)

const queue = "orders"

// CancelOrder is the job that runs if an order is not paid in time.
type CancelOrder struct {
	OrderID int `json:"order_id"`
}

func (CancelOrder) Kind() string { return "cancel_order" }

// SendReceipt is the job that runs after a payment.
type SendReceipt struct {
	OrderID int `json:"order_id"`
}

func (SendReceipt) Kind() string { return "send_receipt" }

// ErrNotOpen means that an order is unknown, paid or cancelled.
var ErrNotOpen = errors.New("the order is not open")

// Shop is the application.
type Shop struct {
	DB    *pgxpool.Pool
	Dwell *dwell.Client
	Mail  func(text string) error
}

// SetUp creates the shop's table and queue.
func (s *Shop) SetUp(ctx context.Context) error {
	_, err := s.DB.Exec(ctx, "CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, status text NOT NULL)")
	if err != nil {
		return err
	}
	return s.Dwell.Queue(queue).Declare(ctx, dwell.AttemptsMax(5), dwell.FixedBackoff(time.Minute))
}

// Place stores an order and its timeout in one transaction, and returns the order's ID.
func (s *Shop) Place(ctx context.Context) (int, error) {
	var id int
	err := pgx.BeginFunc(ctx, s.DB, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, "INSERT INTO orders (status) VALUES ('open') RETURNING id").Scan(&id)
		if err != nil {
			return err
		}

		jobs := dwell.NewOutbox(tx.Exec).Queue(queue)
		return jobs.PublishJob(ctx, CancelOrder{OrderID: id}, timeoutID(id), dwell.Delay(time.Hour))
	})
	return id, err
}

// Pay marks an order as paid, and replaces its timeout with a receipt.
func (s *Shop) Pay(ctx context.Context, id int) error {
	return pgx.BeginFunc(ctx, s.DB, func(tx pgx.Tx) error {
		updated, err := tx.Exec(ctx, "UPDATE orders SET status = 'paid' WHERE id = $1 AND status = 'open'", id)
		if err != nil {
			return err
		}
		if updated.RowsAffected() == 0 {
			return ErrNotOpen
		}

		jobs := dwell.NewOutbox(tx.Exec).Queue(queue)
		if err := jobs.Recall(ctx, timeoutID(id)); err != nil {
			return err
		}
		return jobs.PublishJob(ctx, SendReceipt{OrderID: id})
	})
}

func timeoutID(id int) dwell.ID { return dwell.ID(fmt.Sprintf("timeout-%d", id)) }

// Work runs the shop's jobs until ctx ends.
func (s *Shop) Work(ctx context.Context) error {
	var router dwell.Router
	dwell.Register(&router, s.cancelOrder)
	dwell.Register(&router, s.sendReceipt)
	return s.Dwell.Queue(queue).Work(ctx, router.Dispatch, &dwell.WorkerOptions{Concurrency: 4})
}

func (s *Shop) cancelOrder(ctx context.Context, _ *dwell.Message, job CancelOrder) error {
	// A recall can come too late, so the order may have been paid.
	_, err := s.DB.Exec(ctx, "UPDATE orders SET status = 'cancelled' WHERE id = $1 AND status = 'open'", job.OrderID)
	return err
}

func (s *Shop) sendReceipt(_ context.Context, _ *dwell.Message, job SendReceipt) error {
	// After an error, the job is retried in a minute.
	return s.Mail(fmt.Sprintf("receipt for order %d", job.OrderID))
}

func run(ctx context.Context) error {
	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()

	client, err := dwell.Connect(dwell.Config{})
	if err != nil {
		return err
	}
	defer client.Close()

	shop := &Shop{DB: db, Dwell: client, Mail: func(text string) error {
		_, err := fmt.Println(text)
		return err
	}}
	if err := shop.SetUp(ctx); err != nil {
		return err
	}

	id, err := shop.Place(ctx)
	if err != nil {
		return err
	}
	if err := shop.Pay(ctx, id); err != nil {
		return err
	}
	return shop.Work(ctx)
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
