package connection

import (
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/connector"
)

// ForConnector returns a client of the node that runs a connector. The caller closes it.
func ForConnector(env connector.Env) (*client.Client, error) {
	return client.New("", client.InProcess(env.API), client.WithoutSpreading(), client.WithLogger(env.Logger))
}
