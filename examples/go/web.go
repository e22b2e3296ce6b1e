package main

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

func serve(ctx context.Context, db *sql.DB) error {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		var o order
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1024)).Decode(&o); err != nil || o.ID == "" || o.Cents <= 0 {
			http.Error(w, `send an order such as {"id":"a1","cents":500}`, http.StatusBadRequest)
			return
		}
		respond(w, http.StatusCreated, o, placeOrder(r.Context(), db, o))
	})
	mux.HandleFunc("GET /orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		status, err := findOrder(r.Context(), db, r.PathValue("id"))
		respond(w, http.StatusOK, status, err)
	})

	server := &http.Server{Addr: "127.0.0.1:" + cmp.Or(os.Getenv("PORT"), "8000"), Handler: mux, ReadTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

func respond(w http.ResponseWriter, status int, body any, err error) {
	const uniqueViolation = "23505"
	var refusal *pgconn.PgError
	switch {
	case errors.Is(err, sql.ErrNoRows):
		http.Error(w, "no such order", http.StatusNotFound)
	case errors.As(err, &refusal) && refusal.Code == uniqueViolation:
		http.Error(w, "the order exists", http.StatusConflict)
	case err != nil:
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(body)
	}
}
