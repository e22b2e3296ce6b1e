package connection

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

func TestTheEnvironmentCanTurnSpreadingOff(t *testing.T) {
	c, options := cli.NewContext(cli.NewApp(), nil, nil), 0
	dial := Dialer(func(_ string, opts ...client.Option) (*client.Client, error) {
		options = len(opts)
		return nil, nil
	})
	for value, want := range map[string]int{"": 0, "true": 0, "false": 1, "0": 1} {
		t.Setenv("CARILLON_SPREAD", value)
		if _, err := dial.NewClient(c, Settings{}); err != nil || options != want {
			t.Errorf("%q: got %d options and %v, want %d", value, options, err, want)
		}
	}
	t.Setenv("CARILLON_SPREAD", "never")
	if _, err := dial.NewClient(c, Settings{}); err == nil || !strings.Contains(err.Error(), "CARILLON_SPREAD must be true or false") {
		t.Errorf("got %v, want an error that names the variable", err)
	}
}
