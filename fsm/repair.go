package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

func (a *apply) repair(*storagev1.Repair) Result { return Result{} }
