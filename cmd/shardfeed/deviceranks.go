package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// joinRanks chooses the device together with the other ranks, and joins their group.
//
// A rank can't choose alone. If it sees one GPU, a scheduler may have given each
// rank its own, or all ranks may see the same.
func (o *trainOptions) joinRanks(ctx context.Context, world rendezvous.World) (b backend, err error) {
	if o.device == "cpu" || !gpuBuild || world.Size == 1 {
		on, err := o.device.choose(1, 1)
		if err != nil {
			return b, err
		}
		return o.joinOn(ctx, world, on)
	}
	joining, cancel := context.WithTimeout(ctx, cmp.Or(o.timeout, time.Minute))
	defer cancel()
	store, err := rendezvous.Join(joining, world)
	if err != nil {
		return b, err
	}
	defer func() {
		if err != nil {
			store.Fail(err)
			store.Close()
		}
	}()
	problem, err := compareGPUs(joining, store)
	if err != nil {
		return b, fmt.Errorf("comparing the GPUs of the ranks: %w", err)
	}
	n, err := countGPUs()
	if problem != "" {
		err = errors.New(problem)
	}
	on, err := o.device.decide(n, world.LocalSize, err)
	if err != nil {
		return b, err
	}
	if world.Rank == 0 && o.device == "auto" && !o.json {
		cli.Say("--device %s: %s", on.kind(), on.why)
	}
	return o.joinOn(ctx, store.Handover(), on)
}

// joinOn joins the group of ranks on the chosen device.
func (o *trainOptions) joinOn(ctx context.Context, world rendezvous.World, on chosen) (backend, error) {
	join := joinCPUs
	if on.gpu {
		join = joinGPUs
	}
	b, err := join(ctx, o, world)
	b.chosen = chosen{on.gpu, cmp.Or(o.why, os.Getenv(whyVariable), on.why)}
	return b, err
}

// rankGPU is the GPU that a rank would use, or the reason why it has none.
type rankGPU struct{ Host, UUID, Problem string }

// compareGPUs returns why the ranks can't train on GPUs, or "" if they can. All
// ranks get the same answer.
func compareGPUs(ctx context.Context, store *rendezvous.Store) (problem string, err error) {
	world := store.World()
	var mine rankGPU
	mine.Host, _ = os.Hostname()
	if mine.UUID, err = gpuOf(world.LocalRank); err == nil {
		err = checkNCCL()
	}
	if err != nil {
		mine.Problem = err.Error()
	}
	text, err := json.Marshal(mine)
	if err != nil {
		return "", err
	}
	if err := store.Set(ctx, fmt.Sprint("gpu/", world.Rank), text); err != nil {
		return "", err
	}
	if world.Rank > 0 {
		text, err := store.Get(ctx, "gpu/problem")
		return string(text), err
	}
	all := make([]rankGPU, world.Size)
	for rank := range all {
		text, err := store.Get(ctx, fmt.Sprint("gpu/", rank))
		if err == nil {
			err = json.Unmarshal(text, &all[rank])
		}
		if err != nil {
			return "", err
		}
	}
	problem = firstProblem(all)
	return problem, store.Set(ctx, "gpu/problem", []byte(problem))
}

// firstProblem describes the first rank without a GPU of its own, or returns "".
func firstProblem(all []rankGPU) string {
	owners := map[rankGPU]int{}
	for rank, g := range all {
		if g.Problem != "" {
			return fmt.Sprintf("%s (rank %d on %s)", g.Problem, rank, g.Host)
		}
		if other, taken := owners[g]; taken && os.Getenv("NCCL_MULTI_RANK_GPU_ENABLE") != "1" {
			return fmt.Sprintf("ranks %d and %d (%s) have the same GPU, %s: each rank needs a GPU of its own", other, rank, g.Host, g.UUID)
		}
		owners[g] = rank
	}
	return ""
}
