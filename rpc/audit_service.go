package rpc

// AuditReader reads the audit log.
type AuditReader interface{}

// auditMethods lists the methods of AuditService.
func (s *server) auditMethods(AuditReader) []*method { return nil }
