// Package mpi implements trainer.Group for CPU training on several machines. Most programs need
// only Join and Group.Close. Build with -tags mpi.
//
//	func Join(ctx context.Context, w rendezvous.World) (*Group, error)
//
// Config.Join takes options. Ranks on one machine share memory, and MPI connects the machines.
// Build with the compiler of your MPI, and start the ranks with its launcher:
//
//	CC=mpicc go build -tags mpi ./cmd/shardfeed
//	mpirun --bind-to none --host node0:2,node1:2 -x MASTER_ADDR=node0 ./shardfeed train
//
// MPI itself hangs if ranks make different calls, or if a rank has died. To prevent that, the ranks
// compare each call first, and pass it to MPI only once all of them have made it. If a rank fails,
// dies, leaves or times out, all calls on all ranks return an error with the same cause.
//
// go doc ignores build tags, so it lists no names here. Their comments are in mpi.go, in the directory
// that this command prints:
//
//	go list -f '{{.Dir}}' github.com/shardfeed/shardfeed/trainer/ranks/mpi
package mpi
