package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// ScanTenants calls fn for the settings of every tenant, including deleted ones, in order of their names.
func ScanTenants(r Reader, fn func(*storagev1.TenantSettings)) {
	eachRow(r, []byte{KindSettings, ofTenant}, fn)
}

// ScanPauseRules calls fn for every pause rule, including deleted ones, in order of their ids.
func ScanPauseRules(r Reader, fn func(*storagev1.PauseRule)) {
	eachRow(r, []byte{KindSettings, ofRule}, fn)
}
