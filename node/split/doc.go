// Package split makes the decisions of an online shard split. Package node/internal/splitter and the simulation observe the cluster,
// call it, and carry out the result. Apart from [Hold], it reads no clock and does no I/O.
//
// [Plan] checks that a shard can be split and returns the record for the control plane. A [Coordinator] then takes that record
// through its phases:
//
//	copying     BeginSplit makes each replica copy the parent's rows into the children, at its own pace.
//	verifying   At one Verify entry, each replica compares its copy with the parent. A backup may delay what follows.
//	sealing     SealSplit freezes the parent and starts the children. They serve without the control plane.
//	retiring    The map is published. The parent stays, so that a lagging replica can still reach the seal.
//	done        Each store removes its replica of the parent; see [IsObsolete].
//
// Before the seal, an operator or a fault leads to cancelling instead, and CancelSplit then to cancelled or failed.
//
// The parent's log decides between seal and cancellation, and the record only follows it. Every command can be repeated, a
// cancellation bars its split permanently, and every write of the record is conditional. A coordinator may therefore stop at any
// point, and two may run at once.
//
// A [Policy] chooses the shards to split automatically. Its splits go through Plan like an operator's.
//
// The package is not stable: any release may change it.
package split
