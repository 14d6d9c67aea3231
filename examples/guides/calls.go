package guides

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
)

// Receipt is a bank's answer to a charge.
type Receipt struct{ ID string }

// Bank is the client of a payment provider.
type Bank interface {
	Charge(ctx context.Context, idempotencyKey string, cents int64) (Receipt, error)
}

// RegisterCharges adds a consumer that charges each invoice, and stores its receipt.
func RegisterCharges(r handlers.Registrar, bank Bank) error {
	charge := func(ctx context.Context, key string, p Payment) (Receipt, error) {
		return bank.Charge(ctx, key, p.Cents) // send key as the header Idempotency-Key
	}
	then := func(ctx context.Context, tx *sql.Tx, p Payment, receipt Receipt) error {
		_, err := tx.ExecContext(ctx, "insert into receipt values ($1, $2)", p.Order, receipt.ID)
		return err
	}
	config := handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 5, Per: time.Second}}
	return r.Consume("bank", config, handlers.Call(invoiced, "charge", charge, then))
}

// ErrorOf returns the error for a response that reports no success.
func ErrorOf(response *http.Response) error {
	err := fmt.Errorf("HTTP %d", response.StatusCode)
	switch response.StatusCode {
	case http.StatusTooManyRequests:
		seconds, _ := strconv.Atoi(response.Header.Get("Retry-After")) // 0 means the usual backoff
		return handlers.Refused(event.RetryAfter(err, time.Duration(seconds)*time.Second))
	case http.StatusBadRequest:
		return handlers.Refused(event.Permanent(err))
	}
	return err
}
