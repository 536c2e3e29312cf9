// Package nccl implements trainer.Group for ranks that each have a GPU, on one or more machines. Most
// programs need only [Join] and [Group.Close]. Use [Config.Join] to set options.
//
// The NCCL library, libnccl.so.2, is loaded at run time from the system or from a pip or conda
// package. If NCCL_DEBUG is set, NCCL's log goes to standard error, along with anything else that
// C code prints to standard output.
//
// NCCL itself hangs if ranks make different calls, or if a rank has died. To prevent that, the ranks
// compare each call first, and pass it to NCCL only once all of them have made it. If a rank fails,
// dies, leaves or times out, all calls on all ranks return an error with the same cause.
//
// The cause is also logged before NCCL is aborted. If the GPU has not finished its work 10 seconds after the failure,
// it is abandoned, so that the process can exit: see cuda.Device.Abandon.
package nccl
