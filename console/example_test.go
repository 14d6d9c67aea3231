package console_test

import (
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/millrace-go/millrace/console"
)

func ExampleNew() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	mux := http.NewServeMux()
	session := func(*http.Request) (name string, onCall bool) { return "ann", false }

	handler, err := console.New(db, console.Config{
		Authorize: func(r *http.Request) console.User {
			name, onCall := session(r) // your own login; an empty name is refused
			if onCall {
				return console.User{Name: name, Role: console.Operator}
			}
			return console.User{Name: name, Role: console.Viewer}
		},
		HidePayloads: true,
	})
	if err != nil {
		panic(err)
	}
	mux.Handle("/millrace/", http.StripPrefix("/millrace", handler))

	for _, path := range []string{"/millrace/failures", "/millrace/dlq-discard"} {
		response := httptest.NewRecorder()
		mux.ServeHTTP(response, httptest.NewRequest(http.MethodGet, path, nil))
		fmt.Println(path, response.Code)
	}
	// Output:
	// /millrace/failures 200
	// /millrace/dlq-discard 403
}
