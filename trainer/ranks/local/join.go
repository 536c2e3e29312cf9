package local

import (
	"context"
	"fmt"
	"time"

	"github.com/shardfeed/shardfeed/trainer/ranks/local/internal/barrier"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// Config configures a group. The zero value is ready to use.
type Config struct {
	// Timeout limits every wait for other ranks: in Join, in a collective, and in rank 0's Close. When it expires,
	// the group fails on all ranks with a [*TimeoutError], which lists the late ranks. If the waiting process is
	// suspended, at most a second of that time counts.
	//
	// If Timeout is 0, collectives wait until their context is done, Join waits up to 60 s, and Close up to 5 s.
	Timeout time.Duration
}

// Join calls [Config.Join] with the zero Config.
func Join(ctx context.Context, w rendezvous.World) (*Group, error) { return Config{}.Join(ctx, w) }

// Join makes this process a rank of the group that w describes. It returns once
// all ranks have joined, or with an error when ctx ends. All ranks must be
// processes of one user on one machine. On Linux they must see each other in
// /proc, and on macOS they must see the same directory for temporary files.
// On Windows, Join supports only one rank; use [Spawn] for more.
//
// A rank that fails must call Fail before Close. If a rank dies, the calls of
// the others return a *rendezvous.RankError within half a second.
//
// If w.Size is 1, Join uses neither a rendezvous nor shared memory.
func (c Config) Join(ctx context.Context, w rendezvous.World) (*Group, error) {
	isValidSize := 1 <= w.Size && w.Size <= barrier.MaxRanks
	isValidRank := 0 <= w.Rank && w.Rank < w.Size
	switch {
	case !isValidSize || !isValidRank:
		return nil, fmt.Errorf("local: invalid rank %d or world size %d: "+
			"the world size must be between 1 and %d, and the rank must be in [0, world size)",
			w.Rank, w.Size, barrier.MaxRanks)
	case w.LocalSize != 0 && w.LocalSize != w.Size:
		return nil, fmt.Errorf("local: only %d of %d ranks are on this machine, but this backend requires shared memory; "+
			"start all ranks on one machine, or use package mpi (CPUs) or nccl (GPUs)", w.LocalSize, w.Size)
	case w.Size == 1:
		return newSharedState(1, c.Timeout).groups[0], nil
	}
	return c.joinProcesses(ctx, w)
}
