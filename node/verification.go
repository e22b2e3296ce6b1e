package node

func (n *Node) assembleVerification(*services) {}
