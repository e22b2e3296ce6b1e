package etcdplane

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"sync"
)

// ignoreHTTPSProxy makes etcd connect to its peers directly, whatever HTTPS_PROXY says.
//
// etcd builds its peer transports with http.ProxyFromEnvironment and has no option to change that. net/http reads the
// environment once per process, so this function has it read while the variables are hidden, and then restores them: child
// processes inherit them unchanged. Code in a clustered node's process that does want the proxy for https URLs must therefore
// use httpproxy.FromEnvironment instead of http.ProxyFromEnvironment.
//
// It fails if net/http has read the variables already, which only a program that embeds a node can cause.
var ignoreHTTPSProxy = sync.OnceValue(func() (err error) {
	for _, name := range []string{"HTTPS_PROXY", "https_proxy"} {
		value := os.Getenv(name)
		if value == "" {
			continue
		}
		if err := os.Unsetenv(name); err != nil {
			return fmt.Errorf("hide %s: %w", name, err)
		}
		defer func() { err = errors.Join(err, os.Setenv(name, value)) }()
	}
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: peerServerName}})
	if proxy != nil {
		return errors.New("this process has already read HTTPS_PROXY; list the peers in NO_PROXY")
	}
	return err
})

// bypassProxy must be called before the first request to a peer.
func (c ServerConfig) bypassProxy() {
	if c.PeerURL == "" {
		return
	}
	if err := ignoreHTTPSProxy(); err != nil {
		c.Logger.Warn("the control plane's traffic between nodes may go through a proxy", "error", err)
	}
}
