// Package control keeps the released names of the control plane, which stores the cluster's identity, the placement of its
// shards and the settings of queues and tenants.
//
// The code is in internal/control (the records and the plane in memory), internal/control/placement (the placer and the
// controller) and internal/control/etcdplane (the embedded etcd and its client). Carillon itself imports those packages, and
// nothing is added here.
package control
