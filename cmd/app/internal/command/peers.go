package command

import (
	"database/sql"
	"time"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/postgres"
)

// Peer is another service's database, with its settings.
type Peer struct {
	config.Peer
	DB *sql.DB
}

// Peers are the peers of a configuration, by name.
type Peers []Peer

// OpenPeers returns a pool for each peer. A pool connects when it is first used, so a peer that is down stops no command. The pools
// keep few idle connections, because the servers belong to other people.
func OpenPeers(c config.Config) Peers {
	var peers Peers
	for _, p := range c.Peers {
		db := sql.OpenDB(postgres.Connector{Address: WithParameters(p.DatabaseURL), Login: loginFrom(p.DatabaseURLFile)})
		db.SetConnMaxIdleTime(time.Minute)
		peers = append(peers, Peer{p, db})
	}
	return peers
}

// Close closes the pools. A peer that fails to say goodbye changes no result, so there is no error.
func (peers Peers) Close() {
	for _, p := range peers {
		p.DB.Close()
	}
}
