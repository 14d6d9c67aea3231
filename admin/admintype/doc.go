// Package admintype has the filters and requests that an [admin.Client] takes, and the rows that it returns.
//
// These types have a package of their own, because the internal packages behind the client use them too.
//
// [admin.Client]: https://pkg.go.dev/github.com/millrace-go/millrace/admin#Client
package admintype
