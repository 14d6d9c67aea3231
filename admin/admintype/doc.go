// Package admintype has the filters and requests that an [admin.Client] takes, and the rows that it returns.
//
// They have a package of their own because the statements behind the client use them too, so each is defined once.
//
// [admin.Client]: https://pkg.go.dev/github.com/millrace-go/millrace/admin#Client
package admintype
