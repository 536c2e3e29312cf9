package device

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/probe"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// Config says how a rank joins the others.
type Config struct {
	Device    Flag
	Timeout   time.Duration // of waiting for another rank; 0 means forever
	GradDtype string        // float32 or bfloat16
	Quiet     bool          // don't print the choice for --device auto
}

// Backend is what a rank trains with: a device, and a group of ranks on devices
// of the same kind.
type Backend struct {
	Choice
	Name     string        // of the device
	BLAS     string        // the library that multiplies matrices
	Device   pinned.Device // nil for CPUs
	Group    trainer.Group
	NewModel func(net []nn.Layer) Classifier
	Close    func() error

	overflows func(ctx context.Context) (int, error) // nil for CPUs
}

// Overflows returns how many gradients of this rank were too large for bfloat16.
func (b Backend) Overflows(ctx context.Context) (int, error) {
	if b.overflows == nil {
		return 0, nil
	}
	return b.overflows(ctx)
}

// Classifier is the model of a run.
type Classifier interface {
	loop.Model
	// StepEmpty takes part in a step for which this rank has no samples.
	StepEmpty(ctx context.Context, ready func(param int)) error
}

// Join chooses the device together with the other ranks, and joins their group.
//
// A rank can't choose alone. If it sees one GPU, a scheduler may have given each
// rank its own, or all ranks may see the same.
func (c Config) Join(ctx context.Context, world rendezvous.World) (b Backend, err error) {
	if c.Device == "cpu" || !probe.GPUSupport || world.Size == 1 {
		on, err := c.Device.Choose(1, 1)
		if err != nil {
			return b, err
		}
		return c.joinOn(ctx, world, on)
	}
	joining, cancel := context.WithTimeout(ctx, cmp.Or(c.Timeout, time.Minute))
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
	on, err := c.Device.decide(n, world.LocalSize, err)
	if err != nil {
		return b, err
	}
	if world.Rank == 0 && c.Device == "auto" && !c.Quiet {
		cli.Say("--device %s: %s", on.Kind(), on.Why)
	}
	return c.joinOn(ctx, store.Handover(), on)
}

// joinOn joins the group of ranks on the chosen device.
func (c Config) joinOn(ctx context.Context, world rendezvous.World, on Choice) (Backend, error) {
	join := joinCPUs
	if on.GPU {
		join = joinGPUs
	}
	b, err := join(ctx, c, world)
	b.Choice = on
	return b, err
}

// joinCPUs joins the group of ranks on CPUs, of this machine or of several.
func joinCPUs(ctx context.Context, c Config, world rendezvous.World) (Backend, error) {
	if c.GradDtype != "float32" {
		return Backend{}, cli.Usagef("--grad-dtype %s is for GPUs: on CPUs gradients are float32", c.GradDtype)
	}
	threads, _ := strconv.Atoi(os.Getenv("OMP_NUM_THREADS")) // launchers set it to 1 for several ranks
	if threads < 1 && world.LocalSize == 1 {
		threads = runtime.GOMAXPROCS(0)
	}
	if err := nn.SetBLAS(os.Getenv("SHARDFEED_BLAS"), threads); err != nil {
		return Backend{}, err
	}
	var g trainer.Group
	var err error
	if 0 < world.LocalSize && world.LocalSize < world.Size {
		g, err = joinMachines(ctx, c.Timeout, world)
	} else {
		g, err = local.Config{Timeout: c.Timeout}.Join(ctx, world)
	}
	return Backend{
		Name: "cpu", BLAS: nn.BLAS(), Group: g, Close: func() error { return nil },
		NewModel: func(net []nn.Layer) Classifier { return &nn.Classifier{Net: net} },
	}, err
}

// rankGPU is the GPU that a rank would use, or the reason why it has none.
type rankGPU struct{ Host, UUID, Problem string }

// compareGPUs returns why the ranks can't train on GPUs, or "" if they can. All
// ranks get the same answer.
func compareGPUs(ctx context.Context, store *rendezvous.Store) (problem string, err error) {
	world := store.World()
	var mine rankGPU
	mine.Host, _ = os.Hostname()
	mine.UUID, err = gpuOf(world.LocalRank)
	if err == nil {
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
