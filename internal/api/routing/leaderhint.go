// Package routing defines the response headers with which a node reports who leads the shards, and whether the cluster has failed over.
// Clients use them to choose the node that serves their calls without forwarding, and to avoid an old home region.
//
// The headers name no address. A client may know a node by another address than its peers do, and must send its credentials only
// to the addresses that it was given.
package routing

import (
	"hash/fnv"
	"net/http"
	"strconv"
)

// LeaderHeader is the name of the header.
const LeaderHeader = "Carillon-Leader"

// LeaderHint says which node leads more than half of the shards. It is empty if a response does not say.
type LeaderHint string

// The values of the header.
const (
	LeaderSelf  LeaderHint = "self"
	LeaderOther LeaderHint = "other"
	LeaderNone  LeaderHint = "none"
)

// ReadLeader returns the hint in a response's headers.
func ReadLeader(h interface{ Get(name string) string }) LeaderHint {
	return LeaderHint(h.Get(LeaderHeader))
}

// WriteLeader adds a hint to a response's headers, unless it is empty.
func WriteLeader(h http.Header, hint LeaderHint) {
	if hint != "" {
		h.Set(LeaderHeader, string(hint))
	}
}

// HomeHeader holds an opaque name of a node that leads shards. In the response to a claim, it is the node that the worker should call
// next. In that to a health check, it is the responding node.
const HomeHeader = "Carillon-Home"

// WriteHome adds the name of a store's node to a response's headers, unless store is empty.
func WriteHome(h http.Header, store string) {
	if store != "" {
		name := fnv.New64a() // health checks need no credentials, so they do not reveal the store's id
		name.Write([]byte(store))
		h.Set(HomeHeader, strconv.FormatUint(name.Sum64(), 36))
	}
}
