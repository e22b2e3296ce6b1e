package node

// apiTLS holds the certificates that callers see.
type apiTLS struct{}

// clusterKeys derives a 32-byte key for purpose from each cluster secret that the node accepts, its own first. A single node has none.
func (n *Node) clusterKeys(purpose string) ([][]byte, error) { return nil, nil }
