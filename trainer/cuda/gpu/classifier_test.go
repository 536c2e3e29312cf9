package gpu_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/gpu"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// randomBatch returns a batch in host memory with random images and random labels of type L.
func randomBatch[L batch.Element](t testing.TB, seed uint64, rows, width, classes, padded int) *batch.Batch {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 9))
	pixels, labels, samples := make([]uint8, rows*width), make([]L, rows), make([]int, rows)
	for i := range pixels {
		pixels[i] = byte(r.IntN(256))
	}
	for i := range rows {
		labels[i], samples[i] = L(r.IntN(classes)), 10*i+int(seed)
	}
	return newBatch(t, batch.Step{Epoch: 3, Samples: samples, Padded: padded}, batch.Values("image", pixels, width), batch.Values("label", labels))
}

func newBatch(t testing.TB, step batch.Step, columns ...batch.Column) *batch.Batch {
	t.Helper()
	b, err := batch.From(step, columns...)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// copyToGPU returns a copy of b in GPU memory, which is freed when the test ends.
func copyToGPU(t testing.TB, e *gpu.Engine, b *batch.Batch) *batch.Batch {
	t.Helper()
	m, err := e.Device.Alloc(max(1, b.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Device.Free(m) })
	f, err := e.Device.Copy(m, b.Slab)
	if err == nil {
		err = errors.Join(f.DelayCompute(), f.Wait(t.Context()))
	}
	if err != nil {
		t.Fatal(err)
	}
	return &batch.Batch{Step: b.Step, Layout: b.Layout, Addr: m.Addr}
}

// modelPair holds a CPU version and a GPU version of the same model.
type modelPair struct {
	host   *nn.Classifier
	device *gpu.Classifier
}

func newModelPair(t testing.TB, e *gpu.Engine, net func() []nn.Layer, setRole func(name string, role *trainer.Role)) modelPair {
	t.Helper()
	p := modelPair{&nn.Classifier{Net: net()}, &gpu.Classifier{Net: net(), Precision: "float32"}}
	for _, q := range p.host.Params() {
		q.Value, q.Grad = trainer.Floats{Host: make([]float32, q.Len())}, trainer.Floats{Host: make([]float32, q.Len())}
	}
	for _, q := range p.device.Params() {
		q.Value, q.Grad = newGPUFloats(t, e, make([]float32, q.Len())), newGPUFloats(t, e, make([]float32, q.Len()))
	}
	for _, q := range slices.Concat(p.host.Params(), p.device.Params()) {
		if setRole != nil {
			setRole(q.Name, &q.Role)
		}
	}
	if err := errors.Join(p.host.Init(5), p.device.Init(5)); err != nil {
		t.Fatal(err)
	}
	return p
}

// smallCNN returns a network for 12×12 images with convolution, pooling, batch norm, ReLU, dropout and linear layers.
func smallCNN() []nn.Layer {
	return []nn.Layer{
		&nn.Conv2D{Name: "conv", In: 1, Out: 4, Height: 12, Width: 12, Kernel: 3, Padding: 1},
		&nn.MaxPool2D{Height: 12, Width: 12, Size: 2},
		&nn.BatchNorm{Name: "bn", Channels: 4},
		new(nn.ReLU),
		&nn.Conv2D{Name: "strided", In: 4, Out: 5, Height: 6, Width: 6, Kernel: 3, Stride: 2, Padding: 2},
		&nn.Linear{Name: "fc1", In: 5 * 4 * 4, Out: 16},
		&nn.BatchNorm{Name: "bn1", Channels: 16},
		new(nn.ReLU),
		&nn.Dropout{P: 0.4},
		&nn.Linear{Name: "fc2", In: 16, Out: 4},
	}
}

// smallResNet returns a ResNet for single-channel 12×12 images and 4 classes.
func smallResNet() []nn.Layer { return nn.SmallResNet(1, 12, 12, 4) }

// nestedNet returns a network for 9×16 images that nests Residual and Sequential layers inside each other. Its
// pooling windows overlap or leave gaps.
func nestedNet() []nn.Layer {
	conv := func(name string, in, height, width, kernel, stride int) nn.Layer {
		return &nn.Conv2D{Name: name, In: in, Out: 3, Height: height, Width: width, Kernel: kernel, Stride: stride, Padding: kernel / 2, NoBias: true}
	}
	return []nn.Layer{
		&nn.Residual{
			Main:     []nn.Layer{conv("conv.main", 1, 9, 16, 3, 1), &nn.Dropout{P: 0.2}},
			Shortcut: []nn.Layer{conv("shortcut", 1, 9, 16, 1, 1), &nn.Dropout{P: 0.2}},
		},
		&nn.MaxPool2D{Height: 9, Width: 16, Size: 3, Stride: 2, Padding: 1},
		&nn.Sequential{Net: []nn.Layer{
			&nn.Residual{Main: []nn.Layer{
				&nn.Sequential{Net: []nn.Layer{conv("conv.inner", 3, 5, 8, 3, 1), &nn.BatchNorm{Name: "bn", Channels: 3}}},
				&nn.Dropout{P: 0.3},
				&nn.MaxPool2D{Height: 5, Width: 8, Size: 3, Stride: 1, Padding: 1},
			}},
			new(nn.Sequential),
			new(nn.Residual),
			&nn.MaxPool2D{Height: 5, Width: 8, Size: 2, Stride: 3},
			&nn.Dropout{P: 0.1},
		}},
		&nn.GlobalAvgPool{Height: 2, Width: 3},
		&nn.Dropout{P: 0.1},
		&nn.Linear{Name: "fc2", In: 3, Out: 4},
	}
}

func smallMLP() []nn.Layer { return nn.MLP(144, 32, 4) }

// A GPU classifier starts with the same weights as a CPU (host) classifier, and computes the same losses, gradients,
// buffers and dropout masks, up to rounding. The cases cover frozen parameters, padding, and every integer label
// type.
func TestStepsMatchTheCPU(t *testing.T) {
	for name, net := range map[string]func() []nn.Layer{"mlp": smallMLP, "cnn": smallCNN, "nested": nestedNet, "resnet": smallResNet} {
		for _, frozen := range []string{"", "conv", "fc2", "weight", "bn"} {
			if name == "resnet" && frozen != "" {
				continue // ResNet is slow, and nestedNet covers the same layer types
			}
			t.Run(name+"/without "+frozen, func(t *testing.T) {
				e := openGPU(t)
				p := newModelPair(t, e, net, func(name string, role *trainer.Role) {
					if frozen != "" && strings.Contains(name, frozen) && *role == trainer.Trained {
						*role = trainer.Frozen
					}
				})
				for i, q := range p.device.Params() {
					h := p.host.Params()[i]
					if q.Name != h.Name || !slices.Equal(q.Shape, h.Shape) || q.Role != h.Role || !slices.Equal(readFloats(t, q.Value), h.Value.Host) {
						t.Errorf("parameter %d is %s %v %v, want %s %v %v with the same values", i, q.Name, q.Shape, q.Role, h.Name, h.Shape, h.Role)
					}
				}
				for step, b := range []*batch.Batch{ // varying batch sizes make the GPU buffers grow and be reused
					randomBatch[uint8](t, 0, 7, 144, 4, 0), randomBatch[int32](t, 1, 16, 144, 4, 1), randomBatch[int64](t, 2, 5, 144, 4, 2), randomBatch[int8](t, 3, 20, 144, 4, 0),
					randomBatch[uint16](t, 4, 3, 144, 4, 1), randomBatch[int16](t, 5, 4, 144, 4, 0), randomBatch[uint32](t, 6, 5, 144, 4, 0), randomBatch[uint64](t, 7, 9, 144, 4, 3),
				} {
					var order, wantOrder []int
					got, err := p.device.Step(t.Context(), copyToGPU(t, e, b), 0.5, func(i int) { order = append(order, i) })
					if err != nil {
						t.Fatal(err)
					}
					want, err := p.host.Step(t.Context(), b, 0.5, func(i int) { wantOrder = append(wantOrder, i) })
					if err != nil {
						t.Fatal(err)
					}
					if math.Abs(got-want) > 1e-5*want {
						t.Errorf("step %d: loss %v, want %v", step, got, want)
					}
					if !slices.Equal(order, wantOrder) {
						t.Errorf("step %d: ready was called for %v, want %v", step, order, wantOrder)
					}
					for i, q := range p.device.Params() {
						h := p.host.Params()[i]
						checkClose(t, fmt.Sprintf("step %d: gradient of %s", step, h.Name), readFloats(t, q.Grad), h.Grad.Host, 1e-4)
						checkClose(t, fmt.Sprintf("step %d: values of %s", step, h.Name), readFloats(t, q.Value), h.Value.Host, 1e-5)
					}
				}
				b := randomBatch[int64](t, 77, 30, 144, 4, 4)
				var got, want nn.Score
				if err := errors.Join(p.device.Evaluate(t.Context(), copyToGPU(t, e, b), &got), p.host.Evaluate(t.Context(), b, &want)); err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(got.Classes, want.Classes) || got.Rows != want.Rows || math.Abs(got.Loss-want.Loss) > 1e-4*want.Loss {
					t.Errorf("Evaluate gives %+v, want %+v", got, want)
				}
				b = newBatch(t, b.Step, b.Column("image")) // without labels
				classes, err := p.device.Predict(t.Context(), copyToGPU(t, e, b), []int{9})
				wantClasses, wantErr := p.host.Predict(t.Context(), b, []int{9})
				if err := errors.Join(err, wantErr); err != nil || !slices.Equal(classes, wantClasses) {
					t.Errorf("Predict returns %v, want %v: %v", classes, wantClasses, err)
				}
			})
		}
	}
}

// The GPU's training steps also match the CPU's when cuBLAS is disabled. This test reruns the comparison in a
// subprocess with SHARDFEED_CUBLAS=none.
func TestStepsMatchCPUWithoutCuBLAS(t *testing.T) {
	openGPU(t)
	if os.Getenv("SHARDFEED_CUBLAS") == "none" {
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run", "StepsMatchTheCPU/(mlp|cnn|nested)/without_$")
	cmd.Env = append(os.Environ(), "SHARDFEED_CUBLAS=none")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// A batch that is no larger than an earlier batch allocates no new GPU or pinned memory.
func TestMemoryIsReusedAcrossBatches(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, smallCNN, nil)
	step := func(rows int) cudasim.Stats {
		b := copyToGPU(t, e, randomBatch[uint8](t, 1, rows, 144, 4, 0))
		before := cudasim.Now()
		var score nn.Score
		if _, err := p.device.Step(t.Context(), b, 1, func(int) {}); err != nil {
			t.Fatal(err)
		}
		if err := p.device.Evaluate(t.Context(), b, &score); err != nil {
			t.Fatal(err)
		}
		after := cudasim.Now()
		return cudasim.Stats{Memories: after.Memories - before.Memories, Pinned: after.Pinned - before.Pinned}
	}
	step(16)
	for _, rows := range []int{16, 2, 9} {
		if more := step(rows); more != (cudasim.Stats{}) {
			t.Errorf("a batch of %d rows allocated new memory: %s", rows, more.Live())
		}
	}
}

// Step and Evaluate return a LabelError for the first label that is not a valid class index. Predict ignores the
// labels.
func TestOutOfRangeLabelIsRejected(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, smallMLP, nil)
	for _, label := range []int64{4, -1, math.MaxInt64, math.MinInt64} {
		b := randomBatch[int64](t, 1, 6, 144, 4, 0)
		labels := batch.View[int64](b.Column("label"))
		labels[3], labels[5] = label, 99
		b = copyToGPU(t, e, b)
		_, err := p.device.Step(t.Context(), b, 1, func(int) {})
		got := new(nn.LabelError)
		if !errors.As(err, &got) || *got != (nn.LabelError{Row: 3, Label: int(label), Classes: 4}) {
			t.Errorf("Step with label %d = %v, want a LabelError for row 3", label, err)
		}
		score := nn.Score{Loss: 1}
		if err := p.device.Evaluate(t.Context(), b, &score); !errors.As(err, &got) || score.Loss != 1 || score.Classes != nil {
			t.Errorf("Evaluate with the label %d: %v, %+v", label, err, score)
		}
		if classes, err := p.device.Predict(t.Context(), b, nil); err != nil || len(classes) != 6 {
			t.Errorf("Predict with the label %d: %v, %v", label, classes, err)
		}
	}
}

func TestClassifierRejectsInvalidModelsAndBatches(t *testing.T) {
	e := openGPU(t)
	p := newModelPair(t, e, func() []nn.Layer { return nn.MLP(100, 4) }, nil)
	step := func(c *gpu.Classifier, b *batch.Batch) error {
		_, err := c.Step(t.Context(), b, 1, func(int) {})
		return err
	}
	type other struct{ *nn.Linear }
	unknown := &gpu.Classifier{Net: []nn.Layer{other{&nn.Linear{Name: "fc", In: 2, Out: 2}}}}
	for _, q := range unknown.Params() {
		q.Value = newGPUFloats(t, e, make([]float32, q.Len()))
	}
	onHost := &gpu.Classifier{Net: smallMLP()}
	for _, q := range onHost.Params() {
		q.Value = trainer.Floats{Host: make([]float32, q.Len())}
		q.Grad = trainer.Floats{Host: make([]float32, q.Len())}
	}
	good, wide := randomBatch[uint8](t, 1, 3, 100, 4, 0), randomBatch[uint8](t, 1, 3, 144, 4, 0)
	half := batch.Values("image", make([]uint16, 300), 100)
	half.Type = batch.Float16
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"an unknown layer", unknown.Init(1), "other is not supported on a GPU"},
		{"values on the host", onHost.Init(1), "fc1.weight is not on a GPU"},
		{"no parameters", (&gpu.Classifier{Net: []nn.Layer{new(nn.ReLU)}}).Init(1), "the network has no parameters"},
		{"without Init", step(&gpu.Classifier{Net: smallMLP()}, copyToGPU(t, e, good)), "is not initialized"},
		{"a batch on the host", step(p.device, good), "use a pinned.Feeder"},
		{"rows of another width", step(p.device, copyToGPU(t, e, wide)), "layer fc1 expects 100 input values per row, but got 144"},
		{"a batch of one row", step(newModelPair(t, e, smallCNN, nil).device, copyToGPU(t, e, randomBatch[uint8](t, 1, 1, 144, 4, 0))), "layer bn1: expected more than 1 value per channel"},
		{"images of another type", step(p.device, copyToGPU(t, e, newBatch(t, good.Step, half, good.Column("label")))), "invalid image column image float16[100]"},
		{"no images", step(p.device, copyToGPU(t, e, newBatch(t, good.Step, good.Column("label")))), "the Image field of a gpu.Classifier"},
		{"no labels", step(p.device, copyToGPU(t, e, newBatch(t, good.Step, good.Column("image")))), "the Label field of a gpu.Classifier"},
		{"labels of another type", step(p.device, copyToGPU(t, e, newBatch(t, good.Step, good.Column("image"), batch.Values("label", make([]float32, 3))))), "invalid label column label float32"},
		{"after all that", step(p.device, copyToGPU(t, e, good)), ""},
	} {
		if (c.err == nil) != (c.want == "") || c.err != nil && !strings.Contains(c.err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, c.err, c.want)
		}
	}
	cause := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	if _, err := p.device.Step(ctx, copyToGPU(t, e, good), 1, func(int) {}); !errors.Is(err, cause) {
		t.Errorf("Step with a context that has ended: %v", err)
	}
	if err := p.device.StepEmpty(ctx, func(int) {}); !errors.Is(err, cause) {
		t.Errorf("StepEmpty with a context that has ended: %v", err)
	}
}

// The GPU classifier rejects the same invalid networks and inputs as the CPU classifier, with identical messages.
func TestValidationErrorsMatchCPU(t *testing.T) {
	e := openGPU(t)
	labels := batch.Values("label", make([]int64, 2))
	image := func(shape ...int) *batch.Batch {
		pixels := make([]uint8, 2*batch.Field{Shape: shape}.Values())
		return newBatch(t, batch.Step{Samples: []int{0, 1}}, batch.Values("image", pixels, shape...), labels)
	}
	color := func() []nn.Layer { return nn.SmallResNet(3, 8, 6, 2) }
	before := func(layer func() nn.Layer) func() []nn.Layer {
		return func() []nn.Layer { return append([]nn.Layer{layer()}, smallMLP()...) }
	}
	for _, c := range []struct {
		name  string
		net   func() []nn.Layer
		batch *batch.Batch // nil means StepEmpty
		want  string
	}{
		{"channels first", color, image(3, 8, 6), ""},
		{"flat rows", color, image(144), ""},
		{"channels last", color, image(8, 6, 3), "Images.Planar"},
		{"height and width swapped", color, image(3, 6, 8), "got [3 6 8]"},
		{"paths of two sizes", before(func() nn.Layer { return &nn.Residual{Main: nn.MLP(144, 5)} }), image(144), "Shortcut"},
		{"too much padding", before(func() nn.Layer { return &nn.MaxPool2D{Height: 12, Width: 12, Size: 2, Padding: 2} }), image(144), "Padding"},
		{"pooling without a size", before(func() nn.Layer { return new(nn.GlobalAvgPool) }), image(144), "Height"},
		{"the same on an idle rank", before(func() nn.Layer { return new(nn.GlobalAvgPool) }), nil, "Height"},
		{"a layer twice", before(func() nn.Layer {
			relu := new(nn.ReLU)
			return &nn.Residual{Main: []nn.Layer{relu, relu}}
		}), image(144), "ReLU: the same layer instance is used twice"},
		{"too few channels", func() []nn.Layer {
			return append(nn.MLP(144, 8), &nn.BatchNorm{Name: "bn", Channels: 4}, &nn.Linear{Name: "fc", In: 8, Out: 2})
		}, image(144), "bn expects 4 channels"},
		{"too few channels at the end", func() []nn.Layer {
			return append(nn.MLP(144, 8), &nn.BatchNorm{Name: "bn", Channels: 4})
		}, image(144), "bn expects 4 channels"},
		{"dropout above 1", before(func() nn.Layer { return &nn.Dropout{P: 2} }), image(144), "between 0 and 1"},
	} {
		p := newModelPair(t, e, c.net, nil)
		var got, want error
		if c.batch == nil {
			got = p.device.StepEmpty(t.Context(), func(int) {})
			want = p.host.StepEmpty(t.Context(), func(int) {})
		} else {
			_, got = p.device.Step(t.Context(), copyToGPU(t, e, c.batch), 1, func(int) {})
			_, want = p.host.Step(t.Context(), c.batch, 1, func(int) {})
		}
		if fmt.Sprint(got) != fmt.Sprint(want) || (got == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: %v, on the host %v, want %q", c.name, got, want, c.want)
		}
	}
}

// hiding wraps a layer so that SyncBatchNorm can't see a BatchNorm inside it.
type hiding struct{ nn.Layer }

// block is a user-defined layer that contains other layers.
type block struct{ nn.Sequential }

func TestInitRejectsCustomLayers(t *testing.T) {
	e := openGPU(t)
	norm := func() nn.Layer { return &nn.BatchNorm{Name: "bn", Channels: 2} }
	for want, net := range map[string][]nn.Layer{
		"hiding is not supported": nn.SyncBatchNorm([]nn.Layer{&nn.Residual{Shortcut: []nn.Layer{hiding{norm()}}}}, new(local.Group)),
		"block is not supported":  {&block{nn.Sequential{Net: []nn.Layer{norm()}}}},
	} {
		model := &gpu.Classifier{Net: net}
		for _, q := range model.Params() {
			q.Value = newGPUFloats(t, e, make([]float32, q.Len()))
		}
		err := model.Init(1)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// With SyncBatchNorm, a batch that is split across GPU ranks produces the same loss, gradients and statistics as the
// whole batch on the CPU, even if a rank has no rows or calls StepEmpty.
func TestSyncBatchNorm(t *testing.T) {
	const rows, idle = 9, -1
	all := randomBatch[int64](t, 2, rows, 144, 4, 0)
	// part returns the rank's slice of the batch.
	part := func(shares []int, rank int) *batch.Batch {
		start := 0
		for _, share := range shares[:rank] {
			start += max(share, 0)
		}
		end := start + shares[rank]
		image := batch.Values("image", all.Column("image").Data[144*start:144*end], 144)
		label := batch.Values("label", batch.View[int64](all.Column("label"))[start:end])
		return newBatch(t, batch.Step{Epoch: all.Epoch, Samples: all.Samples[start:end]}, image, label)
	}
	for name, net := range map[string]func() []nn.Layer{"cnn": smallCNN, "resnet": smallResNet} {
		host := newModelPair(t, openGPU(t), net, nil).host
		want, err := host.Step(t.Context(), all, 1, func(int) {})
		if err != nil {
			t.Fatal(err)
		}
		for _, shares := range [][]int{{9}, {0, 9}, {1, 8}, {4, 2, 3}, {5, idle, 4}} {
			t.Run(fmt.Sprint(name, shares), func(t *testing.T) {
				models := make([]*gpu.Classifier, len(shares))
				losses := make([]float64, len(shares))
				err := local.Spawn(t.Context(), len(shares), func(ctx context.Context, g *local.Group) error {
					e := openGPU(t)
					rank := g.Rank()
					models[rank] = newModelPair(t, e, func() []nn.Layer { return nn.SyncBatchNorm(net(), g) }, nil).device
					if shares[rank] == idle {
						return models[rank].StepEmpty(ctx, func(int) {})
					}
					scale := float64(shares[rank]) / rows
					loss, err := models[rank].Step(ctx, copyToGPU(t, e, part(shares, rank)), scale, func(int) {})
					losses[rank] = scale * loss
					return err
				}).Wait()
				if err != nil {
					t.Fatal(err)
				}
				got := 0.0
				for _, loss := range losses {
					got += loss
				}
				if !(math.Abs(got-want) <= 1e-5*want) {
					t.Errorf("loss %v, want %v", got, want)
				}
				for i, h := range host.Params() {
					sum := make([]float32, h.Len())
					for rank, model := range models {
						q := model.Params()[i]
						checkClose(t, fmt.Sprintf("rank %d: values of %s", rank, h.Name), readFloats(t, q.Value), h.Value.Host, 1e-5)
						for k, v := range readFloats(t, q.Grad) {
							sum[k] += v
						}
					}
					checkClose(t, "gradient of "+h.Name, sum, h.Grad.Host, 1e-4)
				}
			})
		}
	}
}
