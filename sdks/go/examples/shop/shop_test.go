package main

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"dwell.example/dwell/dwelltest"
	"dwell.example/dwell/examples/internal/pgtest"
)

// databaseURL names a test database in which `dwell outbox init --apply` has run.
var databaseURL string

func TestMain(m *testing.M) {
	pgtest.Run(m, &databaseURL)
}

// start returns an empty shop, and a function that lets time pass for it.
func start(t *testing.T) (shop *Shop, advance func(time.Duration)) {
	db, err := pgxpool.New(t.Context(), databaseURL)
	check(t, err)
	t.Cleanup(db.Close)

	server := dwelltest.Start(t, nil)
	shop = &Shop{DB: db, Dwell: server.Client}
	check(t, shop.SetUp(t.Context()))
	_, err = db.Exec(t.Context(), "TRUNCATE orders, dwell.outbox RESTART IDENTITY")
	check(t, err)

	return shop, func(d time.Duration) {
		server.Advance(d, dwelltest.Worker(queue, shop.Work), dwelltest.Outbox(databaseURL))
	}
}

func TestUnpaidOrderIsCancelledAfterAnHour(t *testing.T) {
	shop, advance := start(t)
	id, err := shop.Place(t.Context())
	check(t, err)

	advance(59 * time.Minute)
	wantStatus(t, shop, id, "open")

	advance(time.Minute)
	wantStatus(t, shop, id, "cancelled")
}

func TestReceiptIsRetriedUntilItIsSent(t *testing.T) {
	shop, advance := start(t)
	var attempts []string
	shop.Mail = func(text string) error {
		attempts = append(attempts, text)
		if len(attempts) < 3 {
			return errors.New("the mail server is down")
		}
		return nil
	}

	id, err := shop.Place(t.Context())
	check(t, err)
	check(t, shop.Pay(t.Context(), id))

	advance(24 * time.Hour)
	wantStatus(t, shop, id, "paid")
	if want := slices.Repeat([]string{"receipt for order 1"}, 3); !slices.Equal(attempts, want) {
		t.Fatalf("got the attempts %q, want %q", attempts, want)
	}
}

func wantStatus(t *testing.T, shop *Shop, id int, want string) {
	t.Helper()
	var status string
	check(t, shop.DB.QueryRow(t.Context(), "SELECT status FROM orders WHERE id = $1", id).Scan(&status))
	if status != want {
		t.Fatalf("order %d is %s, want %s", id, status, want)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
