// Package console serves web pages that show which events wait or have failed, and let an operator repair them.
//
// Mount the handler behind your own login, at a path that ends with a slash:
//
//	handler, err := console.New(db, console.Config{Authorize: userOf})
//	mux.Handle("/millrace/", http.StripPrefix("/millrace", handler))
//
// Every change uses the same packages as the millrace command. It shows a preview first, needs a reason, and is written to the
// audit with the user's name. The pages work without scripts and load nothing from other hosts.
package console
