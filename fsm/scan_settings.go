package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// ScanTenants calls fn for the settings of every tenant, including deleted ones, in order of their names.
func ScanTenants(r Reader, fn func(*storagev1.TenantSettings)) {
	prefix := []byte{KindSettings, ofTenant}
	r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
		t := &storagev1.TenantSettings{}
		mustDecode(key, value, t.UnmarshalVT)
		fn(t)
		return true
	})
}

// ScanPauseRules calls fn for every pause rule, including deleted ones, in order of their ids.
func ScanPauseRules(r Reader, fn func(*storagev1.PauseRule)) {
	prefix := []byte{KindSettings, ofRule}
	r.Scan(prefix, PrefixEnd(prefix), func(key, value []byte) bool {
		rule := &storagev1.PauseRule{}
		mustDecode(key, value, rule.UnmarshalVT)
		fn(rule)
		return true
	})
}
