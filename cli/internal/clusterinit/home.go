package clusterinit

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// currentHome asks the nodes for the home region, because a kit does not learn of switchovers and failovers. If none responds, the
// cluster may not have started yet, and it returns the first home.
func currentHome(ctx context.Context, dir string, l layout, print output.Notices) (string, error) {
	k, err := openKit(ctx, dir)
	if err != nil {
		return "", err
	}
	explicit := fmt.Sprintf("add region=%s or region=%s to each new node", l.Region, l.StandbyRegion)
	if k.adminToken() == "" {
		return "", fmt.Errorf("the kit's admin token has been retired, so it cannot read the current home; %s", explicit)
	}
	authorities, err := certs.ParsePool(k.trust.bothAuthorities())
	if err != nil {
		return "", err
	}
	options := []client.Option{
		client.WithTLS(&tls.Config{RootCAs: authorities}), client.WithToken(k.adminToken()),
		client.WithTimeout(contactTimeout),
	}
	nodes := l.members()
	reports, errs := make([]*carillonv1.Regions, len(nodes)), make([]error, len(nodes))
	var requests sync.WaitGroup
	for i, m := range nodes {
		requests.Go(func() { reports[i], errs[i] = regionsAt(ctx, m.Address, options) })
	}
	requests.Wait()
	// An old home that was only cut off still reports itself, with a lower epoch.
	var latest *carillonv1.Regions
	for _, regions := range reports {
		if regions.GetEpoch() > latest.GetEpoch() {
			latest = regions
		}
	}
	refusal := slices.IndexFunc(errs, func(err error) bool {
		return errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrPermissionDenied) || errors.Is(err, client.ErrTLS)
	})
	switch {
	case latest != nil:
		return latest.GetHome(), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case refusal >= 0:
		return "", fmt.Errorf("the kit's credentials cannot read the current home from %s (%v); %s",
			nodes[refusal].Name, errs[refusal], explicit)
	}
	print.Warnf("no node has reported the current home, so it is taken to be %s; if it has moved, use --remove, and %s", l.Region, explicit)
	return l.Region, nil
}

func regionsAt(ctx context.Context, address string, options []client.Option) (*carillonv1.Regions, error) {
	api, err := client.New("https://"+address, options...)
	if err != nil {
		return nil, err
	}
	res, err := api.GetRegions(ctx, &carillonv1.GetRegionsRequest{})
	return res.GetRegions(), errors.Join(err, api.Close())
}
