package main

import (
	"database/sql"
	"errors"
	"log"
	"net/http"
	"regexp"
)

var name = regexp.MustCompile(`^[\w-]{1,100}$`)

func (s shop) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, 1024)
		o := order{ID: r.Header.Get("Idempotency-Key"), Item: r.PostFormValue("item")}
		if !name.MatchString(o.ID) || !name.MatchString(o.Item) {
			http.Error(w, "send the header Idempotency-Key and the field item, each with 1 to 100 letters, digits or dashes", http.StatusBadRequest)
			return
		}
		answer(w, http.StatusCreated, s.place(r.Context(), o))
	})
	mux.HandleFunc("POST /orders/{id}/payment", func(w http.ResponseWriter, r *http.Request) {
		accepted, err := s.pay(r.Context(), r.PathValue("id"))
		if err == nil && !accepted {
			http.Error(w, "the order has expired, and the payment is refunded", http.StatusGone)
			return
		}
		answer(w, http.StatusOK, err)
	})
	return mux
}

func answer(w http.ResponseWriter, success int, err error) {
	switch {
	case err == nil:
		w.WriteHeader(success)
	case errors.Is(err, sql.ErrNoRows):
		http.Error(w, "there is no such order", http.StatusNotFound)
	case errors.Is(err, errKeyUsed), errors.Is(err, errSoldOut):
		http.Error(w, err.Error(), http.StatusConflict)
	default: // it may have committed, as after outbox.ErrOutcomeUnknown
		log.Print(err)
		http.Error(w, "repeat the request", http.StatusServiceUnavailable)
	}
}
