// Package mpi makes a trainer.Group of ranks on the CPUs of several machines. Most programs need
// only Join, and the Close of its Group. Build with -tags mpi.
//
//	func Join(ctx context.Context, w rendezvous.World) (*Group, error)
//
// Config.Join takes options. Ranks on one machine share memory, and MPI connects the machines.
// Build with the compiler of your MPI, and start the ranks with its launcher:
//
//	CC=mpicc go build -tags mpi ./cmd/shardfeed
//	mpirun --bind-to none --host node0:2,node1:2 -x MASTER_ADDR=node0 ./shardfeed train
//
// MPI hangs if ranks make different calls, or if one has died. So the ranks first compare their
// calls: MPI gets a call when all ranks have made it. If a rank fails, dies, leaves or doesn't
// come, all calls on all ranks return an error with the same reason.
//
// go doc ignores build tags, so it lists no names here. Their comments are in mpi.go, in the folder
// that this command prints:
//
//	go list -f '{{.Dir}}' github.com/shardfeed/shardfeed/trainer/ranks/mpi
package mpi
