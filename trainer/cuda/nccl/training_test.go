// These tests need the CUDA simulator, which runs only on Linux.

//go:build linux

package nccl_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/pinned/cuda"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
)

type trainingProgram func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error

var trainingPrograms = map[string]trainingProgram{
	"trace mlp":      traceStep(nn.MLP(144, 32, 4), false),
	"trace resnet":   traceStep(nn.SmallResNet(1, 12, 12, 4), false),
	"trace wrapped":  traceStep(nn.SmallResNet(1, 12, 12, 4), true),
	"deep":           traceDeepStep,
	"uneven":         trainUnevenly,
	"hung in a step": disturbStep(true, func(g *nccl.Group, e *gpu.Engine, _ func()) error { return hangGPU(g, e) }),
	"busy in a step": disturbStep(true, func(_ *nccl.Group, e *gpu.Engine, _ func()) error {
		return e.Device.Do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), 7*time.Second) })
	}),
	"canceled step": disturbStep(false, func(_ *nccl.Group, _ *gpu.Engine, cancel func()) error {
		time.AfterFunc(2*time.Second, cancel)
		return nil
	}),
	"buffers":          trainBuffers,
	"synchronized":     trainSynchronized(func(int) (int, bool) { return 2, true }),
	"different layers": trainSynchronized(func(rank int) (int, bool) { return 2, rank == 0 }),
	"one row":          trainSynchronized(func(rank int) (int, bool) { return rank, true }),
	"bad label":        failStep(0.5, 4, nil),
	"not finite":       failStep(float32(math.NaN()), 0, nil),
	"dies":             failStep(0.5, 0, func(context.CancelCauseFunc) { syscall.Kill(os.Getpid(), syscall.SIGKILL) }),
	"cancels":          failStep(0.5, 0, func(cancel context.CancelCauseFunc) { cancel(errors.New("the user has canceled")) }),
}

// observedClassifier calls afterLastGradient, if it is set, once DDP has been told of all gradients.
type observedClassifier struct {
	gpu.Classifier
	afterLastGradient func()
}

func (m *observedClassifier) Step(ctx context.Context, b *batch.Batch, scale float64, ready func(int)) (float64, error) {
	return m.Classifier.Step(ctx, b, scale, func(param int) {
		if ready(param); param == 0 && m.afterLastGradient != nil {
			m.afterLastGradient()
		}
	})
}

// withBatch calls f with a batch of two rows on the GPU, which have the given pixel and label.
func withBatch(ctx context.Context, e *gpu.Engine, rank int, pixel float32, label int64, f func(*batch.Batch) error) error {
	step := batch.Step{Samples: []int{2 * rank, 2*rank + 1}}
	b, err := batch.From(step, batch.Values("image", slices.Repeat([]float32{pixel, 0, 1}, 96), 144), batch.Values("label", []int64{label, 1}))
	if err != nil {
		return err
	}
	return onGPU(ctx, e, b, f)
}

// onGPU calls f with a copy of b on the GPU.
func onGPU(ctx context.Context, e *gpu.Engine, b *batch.Batch, f func(*batch.Batch) error) error {
	memory, err := e.Device.Alloc(b.Bytes())
	if err != nil {
		return err
	}
	copied, err := e.Device.Copy(memory, b.Slab)
	if err == nil {
		err = copied.Wait(ctx)
	}
	if err == nil {
		err = f(&batch.Batch{Step: b.Step, Layout: b.Layout, Addr: memory.Addr})
	}
	return errors.Join(err, e.Device.Sync(context.Background()), e.Device.Free(memory))
}

// traceStep returns a program that prints the collectives and waits of its fourth step. Earlier steps allocate
// memory, and compare the ranks' parameters. If wrap is set, rank 1 wraps its model in a custom type.
func traceStep(net []nn.Layer, wrap bool) trainingProgram {
	return func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		var model trainer.Model[*batch.Batch] = &gpu.Classifier{Net: net}
		if wrap && g.Rank() == 1 {
			model = &observedClassifier{Classifier: gpu.Classifier{Net: net}}
		}
		ddp, err := trainer.New(ctx, g, model, &optim.SGD{Momentum: 0.9}, trainer.Config{})
		if err != nil {
			return err
		}
		return withBatch(ctx, e, g.Rank(), 0.5, 0, func(b *batch.Batch) (err error) {
			var calls []cudasim.Call
			for step := 0; step < 4 && err == nil; step++ {
				calls = cudasim.Trace(func() { _, err = ddp.Step(ctx, b) })
			}
			for _, c := range calls {
				if c.Name == cudasim.Wait || c.Name == "last_not_finite" || strings.HasPrefix(c.Name, "nccl") {
					fmt.Print(c.Name, " ")
				}
			}
			return err
		})
	}
}

// The host queues the check for NaN and then the all-reduce before it waits for the GPU. It then waits once for the
// backward pass, and once for the collectives. If any rank has a custom model, all wait for the broadcast separately.
func TestStepQueuesAllReduceBeforeWaiting(t *testing.T) {
	requireSimulatedGPUs(t)
	for model, want := range map[string]string{
		"mlp":     "last_not_finite ncclAllReduce wait wait",
		"resnet":  "last_not_finite ncclBroadcast ncclAllReduce wait wait",
		"wrapped": "last_not_finite ncclAllReduce wait wait ncclBroadcast wait",
	} {
		for _, policy := range []string{"eager", "random", "lazy"} {
			for rank, got := range runRanks(t, 2, "trace "+model, []string{"SIM_POLICY=" + policy}) {
				if got != want {
					t.Errorf("%s with the policy %s: rank %d has the trace %q, want %q", model, policy, rank, got, want)
				}
			}
		}
	}
}

// failStep returns a program in which rank 1 trains on the given pixel and label, and calls disturb, if it is not nil,
// once its all-reduce is queued. Each rank prints whether its weights have changed.
func failStep(pixel float32, label int64, disturb func(context.CancelCauseFunc)) trainingProgram {
	return func(ctx context.Context, g *nccl.Group, e *gpu.Engine) error {
		model := &observedClassifier{Classifier: gpu.Classifier{Net: nn.MLP(144, 32, 4)}}
		var trained trainer.Model[*batch.Batch] = model
		if os.Getenv("PLAIN_MODEL") != "" { // its collectives are scheduled
			trained = &model.Classifier
		}
		ddp, err := trainer.New(ctx, g, trained, &optim.SGD{LR: optim.Constant(0.1)}, trainer.Config{})
		if err != nil {
			return err
		}
		stepCtx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		if g.Rank() != 1 {
			pixel, label = 0.5, 0
		} else if disturb != nil {
			model.afterLastGradient = func() {
				// A step whose work has already finished may still succeed, so keep the GPU busy.
				g.Fail(e.Device.Do(func(t *cuda.Thread) error { return t.Pause(t.Compute(), time.Second) }))
				disturb(cancel)
			}
		}
		return withBatch(ctx, e, g.Rank(), pixel, label, func(b *batch.Batch) error {
			before, beforeErr := ddp.Save()
			var stepErr error
			calls := cudasim.Trace(func() { _, stepErr = ddp.Step(stepCtx, b) })
			g.Fail(stepErr)
			after, afterErr := ddp.Save()
			wasQueued := slices.Contains(calls, cudasim.Call{Name: "ncclAllReduce"})
			fmt.Printf("queued: %v, changed: %v, ", wasQueued, !reflect.DeepEqual(before, after))
			return errors.Join(beforeErr, stepErr, afterErr)
		})
	}
}

// If a step fails on one rank while its all-reduce is in flight, all ranks get the cause, and none changes a weight.
func TestStepFailsWithAllReduceInFlight(t *testing.T) {
	requireSimulatedGPUs(t)
	for program, cause := range map[string]string{
		"bad label":  "label 4",
		"not finite": "on rank 1 is not finite",
		"dies":       "rank 1 (",
		"cancels":    "the user has canceled",
	} {
		for _, policy := range []string{"eager", "random", "lazy"} {
			t.Run(program+"/"+policy, func(t *testing.T) {
				t.Parallel()
				outputs := runRanks(t, 2, program, []string{"SIM_POLICY=" + policy})
				checkOutputContains(t, 0, outputs[0], "changed: false", cause)
				if program == "dies" {
					checkOutputContains(t, 1, outputs[1], "signal: killed")
				} else {
					checkOutputContains(t, 1, outputs[1], "queued: true, changed: false", cause)
				}
			})
		}
	}
}
