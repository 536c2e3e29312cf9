package gpu_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"log"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/pinned"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/cuda/nccl"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

// trainOneEpoch opens a GPU and an NCCL group, trains on two batches in pinned memory, and then closes all resources
// in reverse order. It retries a failed Close once.
func trainOneEpoch(ctx context.Context) (err error) {
	var closers []func() error
	closing := func(f func() error) { closers = append(closers, f) }
	defer func() {
		for i := len(closers) - 1; i >= 0; i-- {
			if e := closers[i](); e != nil {
				err = errors.Join(err, e, closers[i]())
			}
		}
	}()
	e, err := gpu.Open(0)
	if err != nil {
		return err
	}
	closing(e.Close)
	g, err := nccl.Config{Alone: true, Timeout: 10 * time.Second}.Join(ctx, rendezvous.World{Size: 1, LocalSize: 1}, e)
	if err != nil {
		return err
	}
	closing(g.Close)
	pool := pinned.NewPool(e.Device, pinned.PoolConfig{})
	closing(pool.Close)
	layout, err := batch.NewLayout([]batch.Field{{Name: "image", Type: batch.Uint8, Shape: []int{144}}, {Name: "label", Type: batch.Int64}}, 8)
	if err != nil {
		return err
	}
	source := func(_ context.Context, _, skip, _ int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) {
			for k := skip; k < 2; k++ {
				b, err := batch.New(batch.Step{Index: k, Samples: make([]int, 8)}, layout, pool)
				if err != nil {
					yield(nil, err)
					return
				}
				for i := range b.Column("image").Data {
					b.Column("image").Data[i] = byte(i * k)
				}
				clear(b.Column("label").Data)
				more := yield(b, nil)
				b.Release()
				if !more {
					return
				}
			}
		}
	}
	feeder := pinned.NewFeeder(source, e.Device, pinned.FeederConfig{})
	closing(feeder.Close)
	model := &gpu.Classifier{Net: smallCNN()}
	ddp, err := trainer.New(ctx, g, model, &optim.SGD{Momentum: 0.9, Clip: optim.Clip{Norm: 1}}, trainer.Config{Bucket: 1000, FirstBucket: 100})
	if err != nil {
		return err
	}
	for b, err := range feeder.Epoch(ctx, 0, 0) {
		if err != nil {
			return err
		}
		if _, err := ddp.Step(ctx, b); err != nil {
			return fmt.Errorf("step %d: %w", b.Index, err)
		}
		var score nn.Score
		if err := model.Evaluate(ctx, b, &score); err != nil {
			return fmt.Errorf("evaluation after step %d: %w", b.Index, err)
		}
	}
	_, err = ddp.Save()
	return err
}

var failureStride = flag.Int("every", 11, "test the failure of every n-th call of the driver; 1 takes minutes")

// A model can still be evaluated after its process group is closed. After the GPU is closed, using the model returns
// an error.
func TestModelIsUsableUntilGPUIsClosed(t *testing.T) {
	e := openGPU(t)
	g, err := nccl.Join(t.Context(), rendezvous.World{Size: 1, LocalSize: 1}, e)
	if err != nil {
		t.Fatal(err)
	}
	model := &gpu.Classifier{Net: smallCNN()}
	ddp, err := trainer.New(t.Context(), g, model, &optim.SGD{Momentum: 0.9}, trainer.Config{})
	if err != nil {
		t.Fatal(err)
	}
	b := copyToGPU(t, e, randomBatch[uint8](t, 1, 10, 144, 4, 0))
	if _, err := ddp.Step(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	var before, after nn.Score
	if err := errors.Join(model.Evaluate(t.Context(), b, &before), g.Close(), model.Evaluate(t.Context(), b, &after)); err != nil {
		t.Fatal(err)
	}
	if before.Loss != after.Loss {
		t.Errorf("the loss is %v after the group's Close, %v before", after.Loss, before.Loss)
	}
	if err := e.Device.Free(pinned.Mem{Addr: b.Addr, Len: b.Bytes()}); err != nil {
		t.Fatal(err)
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	_, step := ddp.Step(t.Context(), b)
	_, save := ddp.Save()
	_, predict := model.Predict(t.Context(), b, nil)
	for name, err := range map[string]error{"Step": step, "Save": save, "Predict": predict, "Evaluate": model.Evaluate(t.Context(), b, &after), "Init": model.Init(1)} {
		if err == nil || !strings.Contains(err.Error(), "closed") {
			t.Errorf("%s after Close of the GPU: %v", name, err)
		}
	}
}

// A failure is injected into CUDA driver calls throughout a training run, one call at a time. Each failure but a
// refusal to pin or to start cuDNN must be returned as an error, without a hang or a resource leak.
func TestDriverFailuresAreReportedWithoutLeaks(t *testing.T) {
	if !cudasim.Present() || testing.Short() {
		t.Skip("it needs the simulated driver, and takes long")
	}
	if err := trainOneEpoch(t.Context()); err != nil {
		t.Fatal(err)
	}
	injected := regexp.MustCompile("999|unhandled cuda error|cublas|cudnn")
	var warnings strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&warnings)
	total := 0
	for n := 1; ; n += *failureStride {
		before := cudasim.Now()
		warnings.Reset()
		cudasim.FailAt(n, 999)
		done := make(chan error, 1)
		go func() { done <- trainOneEpoch(t.Context()) }()
		var err error
		select {
		case err = <-done:
		case <-time.After(30 * time.Second):
			t.Fatalf("call %d, %s: it hangs", n, cudasim.Failed())
		}
		failed := cudasim.Failed()
		cudasim.FailAt(0, 0)
		if failed == "" {
			total = n - 1
			break
		}
		if failed == "cuMemHostAlloc" {
			if err != nil {
				t.Errorf("call %d: a refusal to pin has ended the run: %v", n, err)
			}
		} else if err == nil {
			if !strings.Contains(warnings.String(), "cannot load cuDNN") {
				t.Errorf("call %d, %s: no error", n, failed)
			}
		} else if text := err.Error(); !injected.MatchString(text) {
			t.Errorf("call %d, %s: the error is not the injected one: %v", n, failed, err)
		}
		after := cudasim.Now()
		if after.Live() != before.Live() {
			t.Errorf("call %d, %s: left behind: %v", n, failed, after.Live())
		}
		if v := cudasim.Violations(); len(v) > 0 {
			t.Errorf("call %d, %s: %q", n, failed, v)
		}
		cudasim.Reset()
		if t.Failed() && n > 3000 {
			break
		}
	}
	t.Logf("%d calls", total)
	if total < 300 {
		t.Errorf("an epoch makes %d calls: has the loop ended early?", total)
	}
}

// Once a GPU is lost, all further driver calls fail. Whenever that happens, training must return an error rather than
// hang or panic.
func TestLostGPU(t *testing.T) {
	if !cudasim.Present() || testing.Short() {
		t.Skip("it needs the simulated driver, and takes long")
	}
	if os.Getenv("SHARDFEED_LOST") != "" {
		if err := trainOneEpoch(t.Context()); err == nil {
			t.Error("training succeeded although the GPU was lost")
		} else {
			fmt.Println("lost:", err)
		}
		return
	}
	for n := 3; n < 800; n += 61 {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		cmd := exec.CommandContext(ctx, os.Args[0], "-test.run", "LostGPU")
		cmd.Env = append(os.Environ(), "SHARDFEED_LOST=1", fmt.Sprintf("SIM_FAIL=*@%d=719", n), "SIM_LEAKS=0", "GORACE=atexit_sleep_ms=10")
		out, _ := cmd.CombinedOutput() // ignore the exit status, since the subprocess can't free its GPU resources
		if ctx.Err() != nil || !strings.Contains(string(out), "lost: ") || strings.Contains(string(out), "panic") {
			t.Errorf("lost at call %d: %v\n%s", n, ctx.Err(), out)
		}
		cancel()
	}
}

// Drivers refuse to pin with several error codes, and training continues after any of them. After a code that means
// that the GPU is lost, it ends with that code.
func TestTrainingSurvivesAnyRefusalToPin(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("it needs the simulated driver")
	}
	const childVariable = "SHARDFEED_REFUSES_TO_PIN"
	if os.Getenv(childVariable) != "" {
		fmt.Println("result:", trainOneEpoch(t.Context()))
		return
	}
	for _, c := range []struct {
		code, firstCall int
		want            string
	}{
		{1, 1, "result: <nil>"}, {2, 3, "result: <nil>"}, {304, 1, "result: <nil>"}, {304, 3, "result: <nil>"},
		{719, 1, "(719)"}, {719, 3, "(719)"},
	} {
		var refusals []string
		for call := c.firstCall + 15; call >= c.firstCall; call-- { // entries after a match would not count that call
			refusals = append(refusals, fmt.Sprintf("cuMemHostAlloc@%d=%d", call, c.code))
		}
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", t.Name())
		cmd.Env = append(os.Environ(), childVariable+"=1", "SIM_FAIL="+strings.Join(refusals, ","), "SIM_STRICT=0", "SIM_LEAKS=0")
		out, _ := cmd.CombinedOutput() // the subprocess can't free the resources of a lost GPU
		if _, result, _ := strings.Cut(string(out), "result:"); !strings.Contains("result:"+result, c.want) {
			t.Errorf("with the code %d from call %d on, want %q, got:\n%s", c.code, c.firstCall, c.want, out)
		}
	}
}
