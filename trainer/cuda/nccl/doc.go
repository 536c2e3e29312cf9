// Package nccl makes a trainer.Group of ranks that each have a GPU, on one machine or several. Most
// programs need only Join, and the Close of its Group. Build with -tags cuda, which needs a C
// compiler, but no file of NVIDIA's.
//
//	func Join(ctx context.Context, w rendezvous.World, e *gpu.Engine) (*Group, error)
//
// Config.Join takes options. NCCL moves and adds up the values. Its library, libnccl.so.2, is
// loaded at run time.
//
// NCCL hangs without an error if ranks make different calls, or if one has died. So the ranks first
// compare their calls: NCCL gets a call when all ranks have made it. If a rank fails, dies, leaves
// or doesn't come, all calls on all ranks return an error with the same reason.
//
// go doc ignores build tags, so it lists no names here. Their comments are in nccl.go, in the
// folder that this command prints:
//
//	go list -f '{{.Dir}}' github.com/shardfeed/shardfeed/trainer/cuda/nccl
package nccl
