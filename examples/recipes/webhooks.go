package recipes

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

// WebhookTables has each customer's endpoint.
const WebhookTables = `create table endpoint (
	customer      text primary key,
	url           text not null,
	failing_since timestamptz,
	failed_at     timestamptz,
	given_up      boolean not null default false
)`

// giveUpAfter is shorter than the day for which one event is tried. Otherwise each waiting event would take a day of its own.
const giveUpAfter = 12 * time.Hour

// failureGap is well above the longest wait between two tries. Failures that lie further apart do not add up.
const failureGap = 2 * time.Hour

// ErrNoEndpoint is the error of the webhooks whose customer has no endpoint, or one that was given up.
var ErrNoEndpoint = errors.New("the customer has no working endpoint")

// Webhook is one request to a customer.
type Webhook struct {
	Customer string
	Body     json.RawMessage
}

var webhookDue = handlers.Event[Webhook]{Topic: "webhooks", Type: "webhook.due", TenantID: func(w Webhook) string { return w.Customer }}

// QueueWebhook writes a webhook in the transaction of ctx. Its key is the customer, so a failing endpoint blocks only its own webhooks.
func QueueWebhook(ctx context.Context, events *outbox.ContextPublisher, w Webhook) error {
	return webhookDue.Publish(ctx, events, w, event.PartitionKey(w.Customer))
}

// RegisterWebhooks adds the consumer that sends them. Customers choose the URLs, so client must refuse your internal addresses, and
// should follow no redirect. now is time.Now, or the clock of a test.
func RegisterWebhooks(r handlers.Registrar, client *http.Client, now func() time.Time) error {
	s := webhookSender{r.DB(), client, now}
	config := handlers.ConsumerConfig{
		HandlerTimeout:   5 * time.Second,
		Parallelism:      64,   // well above the number of endpoints that hang at one time
		NoCircuitBreaker: true, // failing customers say nothing about the others
		Park:             &middleware.Park{MinDelay: 5 * time.Second, MaxDelay: 30 * time.Minute},
	}
	return r.Consume("webhooks", config, handlers.Call(webhookDue, "send", s.send, noteSuccess))
}

type webhookSender struct {
	db     *sql.DB
	client *http.Client
	now    func() time.Time
}

func (s webhookSender) send(ctx context.Context, key string, w Webhook) (none struct{}, err error) {
	var url string
	err = s.db.QueryRowContext(ctx, "select url from endpoint where customer = $1 and not given_up", w.Customer).Scan(&url)
	if errors.Is(err, sql.ErrNoRows) {
		err = event.Permanent(ErrNoEndpoint)
	}
	if err != nil {
		return none, handlers.Refused(err)
	}
	gone, err := s.post(ctx, url, key, w.Body)
	if err != nil {
		err = errors.Join(err, s.noteFailure(ctx, w.Customer, url, gone))
	}
	return none, err
}

func (s webhookSender) post(ctx context.Context, url, key string, body []byte) (gone bool, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return false, handlers.Refused(event.Permanent(errors.New("the endpoint's URL is invalid")))
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", key)
	response, err := handlers.SendHTTP(s.client, request)
	if response != nil {
		defer response.Body.Close()
		gone = response.StatusCode == http.StatusGone
	}
	if event.IsPermanent(err) && !gone {
		err = errors.Unwrap(err) // try again: during a deploy, a customer's proxy can answer with any status
	}
	return gone, err
}

// noteFailure gives an endpoint up if it is gone, or has failed for giveUpAfter. An endpoint that hangs has used up ctx.
func (s webhookSender) noteFailure(ctx context.Context, customer, url string, gone bool) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	now := s.now()
	_, err := s.db.ExecContext(ctx, `update endpoint
		set failed_at = $3, failing_since = coalesce(case when failed_at > $6 then failing_since end, $3),
			given_up = $4 or coalesce(failed_at > $6 and failing_since < $5, false)
		where customer = $1 and url = $2 and not given_up`, customer, url, now, gone, now.Add(-giveUpAfter), now.Add(-failureGap))
	return err
}

func noteSuccess(ctx context.Context, tx *sql.Tx, w Webhook, _ struct{}) error {
	_, err := tx.ExecContext(ctx, "update endpoint set failing_since = null where customer = $1 and failing_since is not null", w.Customer)
	return err
}
