package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// addSafeDefaults completes a request as package rpc does from SafeDefaultsLevel.
func addSafeDefaults(cmd *storagev1.Command) {
	for _, c := range definitionsOf(cmd) {
		c.Template.SafeDefaults, c.Template.Debounced = true, c.DebounceKey != ""
		c.Hash, c.OtherHash = append([]byte("safe"), c.Hash...), c.Hash
	}
	if t := cmd.GetUpdateJob().GetTemplate(); t != nil {
		t.SafeDefaults = true
	}
}
