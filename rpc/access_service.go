package rpc

// AccessStore keeps tokens, bindings and the mode.
type AccessStore interface{}

// accessMethods lists the methods of AccessService.
func (s *server) accessMethods(AccessStore) []*method { return nil }
