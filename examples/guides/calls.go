package guides

import (
	"context"
	"database/sql"
	"io"
	"net/http"
	"time"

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
	config := handlers.ConsumerConfig{HandlerTimeout: 4 * time.Second, RateLimit: handlers.RateLimit{Events: 5, Per: time.Second}}
	route := handlers.Call(invoiced, "charge", charge, then)
	route.Type = "" // take every event of the topic, including plain messages
	return r.Consume("bank", config, route)
}

var chargesURL = "https://bank.example/charges"

// Post sends a request to a provider.
func Post(ctx context.Context, key string, body io.Reader) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, chargesURL, body)
	if err != nil {
		return err
	}
	request.Header.Set("Idempotency-Key", key)
	response, err := handlers.SendHTTP(http.DefaultClient, request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return nil
}
