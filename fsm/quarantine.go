package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

func (a *apply) releaseQuarantine(*storagev1.ReleaseQuarantine) Result { return Result{} }
