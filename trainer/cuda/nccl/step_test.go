// These tests need the CUDA simulator, which runs only on Linux.

//go:build linux

package nccl_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

// narrowResNet returns a network for 3×3 images with the given number of residual blocks of two convolutions.
func narrowResNet(blocks int) []nn.Layer {
	convNorm := func(name string, in int) []nn.Layer {
		conv := &nn.Conv2D{Name: name, In: in, Out: 2, Height: 3, Width: 3, Kernel: 3, Padding: 1, NoBias: true}
		return []nn.Layer{conv, &nn.BatchNorm{Name: name + ".bn", Channels: 2}}
	}
	net := convNorm("stem", 1)
	for i := range blocks {
		main := slices.Concat(convNorm(fmt.Sprint(i, "a"), 2), []nn.Layer{new(nn.ReLU)}, convNorm(fmt.Sprint(i, "b"), 2))
		net = append(net, &nn.Residual{Main: main}, new(nn.ReLU))
	}
	return append(net, &nn.Linear{Name: "fc", In: 18, Out: 3})
}

// stepOnRows makes a step on the random samples [first, first+rows), or without a batch if there are none.
func stepOnRows(ctx context.Context, e *gpu.Engine, ddp *trainer.DDP[*batch.Batch], first, rows int, around func(step func())) (loss float64, err error) {
	if rows == 0 {
		return ddp.StepEmpty(ctx)
	}
	var step batch.Step
	var pixels []float32
	var labels []int64
	for sample := first; sample < first+rows; sample++ {
		r := rand.New(rand.NewPCG(uint64(sample), 1))
		for range 9 {
			pixels = append(pixels, float32(r.NormFloat64()))
		}
		step.Samples, labels = append(step.Samples, sample), append(labels, int64(sample%3))
	}
	b, err := batch.From(step, batch.Values("image", pixels, 9), batch.Values("label", labels))
	if err != nil {
		return 0, err
	}
	err = onGPU(ctx, e, b, func(b *batch.Batch) (err error) {
		around(func() { loss, err = ddp.Step(ctx, b) })
		return err
	})
	return loss, err
}

func directly(step func()) { step() }

func newSynchronizedDDP(ctx context.Context, g *nccl.Group, net []nn.Layer, accumulate int) (*trainer.DDP[*batch.Batch], error) {
	model := &gpu.Classifier{Net: nn.SyncBatchNorm(net, g), Precision: "float32"}
	o := &optim.SGD{LR: optim.Constant(0.1), Momentum: 0.9, Clip: optim.Clip{Norm: 0.5}}
	return trainer.New(ctx, g, model, o, trainer.Config{FirstBucket: 256, Bucket: 2048, Accumulate: accumulate})
}

// traceDeepStep prints the waits, the rounds of messages and the collectives of its fourth step.
func traceDeepStep(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
	ddp, err := newSynchronizedDDP(ctx, g, narrowResNet(16), 1)
	var calls []cudasim.Call
	var rounds uint64
	for step := 0; step < 4 && err == nil; step++ {
		before := g.AgreedCalls()
		_, err = stepOnRows(ctx, e, ddp, 2*(step*g.Size()+g.Rank()), 2, func(step func()) { calls = cudasim.Trace(step) })
		rounds = g.AgreedCalls() - before
	}
	counts := map[string]int{}
	for _, c := range calls {
		counts[c.Name]++
	}
	fmt.Printf("%d waits, %d rounds, %d sums, %d broadcast", counts[cudasim.Wait], rounds, counts["ncclAllReduce"], counts["ncclBroadcast"])
	return err
}

// With ResNet-34's depth, SyncBatchNorm and clipping, a step still has only two waits and two rounds of messages. The
// simulator reports any access that no event orders.
func TestDeepStepWaitsTwice(t *testing.T) {
	requireSimulatedGPUs(t)
	all := []string{"eager", "random", "lazy"}
	for size, policies := range map[int][]string{2: all, 8: long.PickNightly(t, all, all[:1])} {
		for _, policy := range policies {
			for rank, got := range runRanks(t, size, "deep", []string{"SIM_POLICY=" + policy}) {
				if want := "2 waits, 2 rounds, 70 sums, 1 broadcast"; got != want { // two for each of 33 layers, and 4 buckets
					t.Errorf("%d ranks with the policy %s: rank %d printed %q, want %q", size, policy, rank, got, want)
				}
			}
		}
	}
}

// trainUnevenly trains on global batches of six rows, with two steps in each update and a Flush at the end. In every
// other step, rank 0 of several has no rows. It prints the loss of each update, and then the values of the model.
func trainUnevenly(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
	ddp, err := newSynchronizedDDP(ctx, g, narrowResNet(1), 2)
	for step := 0; step < 7 && err == nil; step++ {
		idle := min(step%2, g.Size()-1)
		rows := 6 / (g.Size() - idle)
		first := 6*step + (g.Rank()-idle)*rows
		if g.Rank() < idle {
			rows = 0
		}
		var loss float64
		if loss, err = stepOnRows(ctx, e, ddp, first, rows, directly); step%2 == 1 {
			fmt.Println(loss)
		}
	}
	if err != nil {
		return err
	}
	loss, err := ddp.Flush(ctx)
	fmt.Println(loss)
	tensors, saveErr := ddp.Save()
	for _, tensor := range tensors {
		fmt.Println(strings.Trim(fmt.Sprint(tensor.Data), "[]"))
	}
	return errors.Join(err, saveErr)
}

func TestSyncBatchNormDoesNotDependOnTheRanks(t *testing.T) {
	requireSimulatedGPUs(t)
	isClose := func(a, b string) bool {
		x, errA := strconv.ParseFloat(a, 64)
		y, errB := strconv.ParseFloat(b, 64)
		return errA == nil && errB == nil && math.Abs(x-y) <= 1e-4
	}
	want := strings.Fields(runRanks(t, 1, "uneven", nil)[0])
	for _, size := range []int{2, 3} {
		for rank, got := range runRanks(t, size, "uneven", nil) {
			if len(want) < 100 || !slices.EqualFunc(strings.Fields(got), want, isClose) {
				t.Errorf("rank %d of %d printed\n%s\nwant\n%s", rank, size, got, want)
			}
		}
	}
}

// trainSynchronized returns a program that makes three steps. choose returns a rank's rows, and whether its second
// BatchNorm is frozen. The program prints whether the last step has changed a weight.
func trainSynchronized(choose func(rank int) (rows int, frozen bool)) trainingProgram {
	return func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		rows, frozen := choose(g.Rank())
		first := &nn.Linear{Name: "fc", In: 9, Out: 3}
		net := []nn.Layer{first, &nn.BatchNorm{Name: "a", Channels: 3}, &nn.BatchNorm{Name: "b", Channels: 3, Frozen: frozen}}
		ddp, err := newSynchronizedDDP(ctx, g, net, 1)
		before, after := make([]float32, 27), make([]float32, 27)
		for step := 0; step < 3 && err == nil; step++ {
			if err = first.Params()[0].Value.Read(before); err == nil {
				_, err = stepOnRows(ctx, e, ddp, 2*(step*g.Size()+g.Rank()), rows, directly)
			}
		}
		g.Fail(err)
		readErr := first.Params()[0].Value.Read(after)
		fmt.Printf("changed: %v, ", !slices.Equal(before, after))
		return errors.Join(err, readErr)
	}
}

// disturbStep returns a program that calls disturb before its second step, in which the ranks also compare their
// weights.
func disturbStep(synchronized bool, disturb func(g *nccl.Group, e *gpu.Engine, cancel func()) error) trainingProgram {
	return func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		net := nn.MLP(9, 3)
		if synchronized {
			net = nn.SyncBatchNorm(append(net, &nn.BatchNorm{Name: "bn", Channels: 3}), g)
		}
		ddp, err := trainer.New(ctx, g, &gpu.Classifier{Net: net}, &optim.SGD{Clip: optim.Clip{Norm: 1}}, trainer.Config{})
		if err == nil {
			_, err = stepOnRows(ctx, e, ddp, 2*g.Rank(), 2, directly)
		}
		if err != nil {
			return err
		}
		stepCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		_, err = stepOnRows(stepCtx, e, ddp, 4+2*g.Rank(), 2, func(step func()) {
			g.Fail(disturb(g, e, cancel))
			step()
		})
		if fmt.Printf("updates: %d, ", ddp.Steps()); err == nil {
			fmt.Print("finished")
		}
		return err
	}
}

// trainBuffers prints the running mean of an unsynchronized BatchNorm after an update in which only rank 1 has rows, and
// after a skipped one before which rank 1 has changed it. A synchronized BatchNorm before it sums float64 values.
func trainBuffers(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
	fc, norm := &nn.Linear{Name: "fc", In: 9, Out: 3}, &nn.BatchNorm{Name: "local", Channels: 3}
	net := []nn.Layer{fc, &nn.BatchNorm{Name: "synchronized", Channels: 3, Group: g}, new(nn.ReLU), norm}
	ddp, err := trainer.New(ctx, g, &gpu.Classifier{Net: net}, new(optim.SGD), trainer.Config{SkipNonFinite: true})
	if err != nil {
		return err
	}
	mean, first, second := norm.Params()[2].Value, make([]float32, 3), make([]float32, 3)
	_, err = stepOnRows(ctx, e, ddp, 0, 4*g.Rank(), directly)
	if err := errors.Join(err, mean.Read(first), fc.Params()[1].Value.Write(slices.Repeat([]float32{float32(math.NaN())}, 3))); err != nil {
		return err
	}
	if g.Rank() == 1 {
		g.Fail(mean.Write(make([]float32, 3)))
	}
	_, err = stepOnRows(ctx, e, ddp, 4+2*g.Rank(), 2, directly)
	err = errors.Join(err, mean.Read(second))
	fmt.Print(first, second, ddp.Stats().Skipped)
	return err
}

// Buffers come from the lowest rank that has rows, also after a skipped update. Sending gradients as bfloat16 does not
// affect them, or the statistics.
func TestScheduledStepBroadcastsBuffers(t *testing.T) {
	requireSimulatedGPUs(t)
	outputs := append(runRanks(t, 2, "buffers", nil), runRanks(t, 2, "buffers", []string{"NARROW=1"})...)
	mean, _, _ := strings.Cut(outputs[0], "]")
	for _, got := range outputs {
		if want := mean + "] " + mean + "] 1"; got != want || !strings.HasPrefix(mean, "[0.0") {
			t.Errorf("a rank printed %q, want the same positive mean twice, and one skipped update: %q", got, want)
		}
	}
}

// A scheduled step that cannot finish ends with its cause on the other ranks, and changes no weight.
func TestScheduledStepFails(t *testing.T) {
	requireSimulatedGPUs(t)
	// A step has three all-reduces: the statistics of both passes, and the gradients.
	failAt := func(rank, call, code int) string {
		return fmt.Sprintf("%d:SIM_NCCL_FAIL=ncclAllReduce@%d=%d", rank, call, code)
	}
	const killed, frozen = -9, -19
	var cases sync.WaitGroup // the cases mostly wait for timeouts
	defer cases.Wait()
	for _, c := range []struct {
		name, program, env string
		rank               int // the rank whose output is checked
		want               string
	}{
		{"killed in the forward pass", "synchronized", failAt(1, 4, killed), 0, `rank 1 \(`},
		{"killed before the gradients", "synchronized", failAt(1, 6, killed), 0, `rank 1 \(`},
		{"frozen in the forward pass", "synchronized", failAt(1, 4, frozen), 0, "rank 1 has not arrived within 4s"},
		{"frozen before the gradients", "synchronized", failAt(1, 6, frozen), 0, "rank 1 has not arrived within 4s"},
		{"frozen in the first step", "synchronized", failAt(1, 1, frozen), 0, "rank 1 has not arrived within 4s"},
		{"a hung GPU", "hung in a step", "", 0, ": 1, .*rank 1 has not arrived within 4s"},
		{"busy GPUs are no failure", "busy in a step", "", 0, ": 2, finished$"},
		{"canceled while a rank is frozen", "canceled step", "TIMEOUT=0 " + failAt(1, 2, frozen), 0, ": 1, .*context canceled"},
		{"rank 0 frozen", "synchronized", failAt(0, 4, frozen), 1, "rank 0 has not arrived within 4s"},
		{"NCCL fails", "synchronized", failAt(1, 5, 1), 0, "ncclAllReduce: unhandled cuda error"},
		{"different layers", "different layers", "", 0, `collective mismatch at call \d+: rank 1 called training step \(collectives: 6`},
		{"a single row", "one row", "", 0, "layer a: expected more than 1 value per channel"},
		{"a bad label", "bad label", "PLAIN_MODEL=1", 0, "label 4"},
		{"not finite", "not finite", "PLAIN_MODEL=1", 0, "on rank 1 is not finite at step 0"},
	} {
		cases.Go(func() {
			t.Run(c.name, func(t *testing.T) {
				env := strings.Fields("TIMEOUT=4s START_TIMEOUT=5m " + c.env)
				output := runRanks(t, 2, c.program, env, c.rank)[c.rank]
				if !regexp.MustCompile("(?s)^(changed: false|queued: true, changed: false|updates).*" + c.want).MatchString(output) {
					t.Errorf("rank %d printed %q, want unchanged weights and %q", c.rank, output, c.want)
				}
			})
		})
	}
}
