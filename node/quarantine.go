package node

func (n *Node) assembleQuarantine(*services) {}
