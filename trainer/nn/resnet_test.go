package nn

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// resnetGolden holds the PyTorch results in testdata/resnet.json, which testdata/resnet.py generates.
type resnetGolden struct {
	Names map[string]string
	Steps map[string]struct {
		Shape []int // the shape of the input batch
		Loss  float32
		Most  int      // the maximum number of values stored per tensor
		After []tensor // the gradient of each parameter, or its value if it is a buffer
	}
	Pool []struct {
		MaxPool2D
		sample
	}
	Mean []struct {
		GlobalAvgPool
		sample
	}
}

func readJSON[T any](t *testing.T, path string) (v T) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &v)
	}
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// noise returns n pseudorandom values between -1 and 1. It matches the function of the same name in
// testdata/resnet.py.
func noise(seed, n int) []float32 {
	v := make([]float32, n)
	for j := range v {
		i := int64(j + 1000*seed)
		v[j] = float32((i*i%65521*31+i*7919)%65521)/32768 - 1
	}
	return v
}

// fillParams sets the trainable parameters to the same pseudorandom values that testdata/resnet.py uses.
func fillParams(params []*trainer.Param) {
	seed := 0
	for _, p := range params {
		if !isTrainable(p) {
			continue
		}
		seed++
		scale, shift := float32(0.25), float32(0)
		if len(p.Shape) > 1 {
			scale = float32(1 / math.Sqrt(float64(p.Len()/p.Shape[0])))
		} else if strings.HasSuffix(p.Name, "weight") {
			shift = 1
		}
		for i, v := range noise(seed, p.Len()) {
			p.Value.Host[i] = v*scale + shift
		}
	}
}

// newNoiseBatch returns rows [from, to) of a fixed pseudorandom dataset, with labels and targets for a model with 4
// outputs.
func newNoiseBatch(from, to int, shape ...int) *batch.Batch {
	width := batch.Field{Shape: shape}.Values()
	samples := []int{}
	labels := []int64{}
	for row := from; row < to; row++ {
		samples = append(samples, row)
		labels = append(labels, int64(row%4))
	}
	b, err := batch.From(batch.Step{Samples: samples},
		batch.Values("image", noise(0, to*width)[from*width:], shape...),
		batch.Values("label", labels),
		batch.Values("target", noise(99, to*4)[from*4:], 4))
	if err != nil {
		panic(err)
	}
	return b
}

// tinyResNet returns a minimal network for 3×19×14 images that contains every layer type used in a ResNet.
func tinyResNet() []Layer {
	b := newResNetBuilder(3, 19, 14, 4)
	b.add(&Sequential{Net: append(b.newConvNorm("conv1", "bn1", 3, 5, 2), new(ReLU))})
	pool := &MaxPool2D{Height: b.height, Width: b.width, Size: 3, Stride: 2, Padding: 1}
	b.add(pool)
	b.height, b.width = pool.OutputSize()
	b.addBasicBlock("layer1.0", 3, 1)
	b.addBasicBlock("layer2.0", 4, 2)
	return b.finish()
}

func TestResNetMatchesPyTorch(t *testing.T) {
	g := readJSON[resnetGolden](t, "testdata/resnet.json")
	for _, c := range []struct {
		golden    string
		model     trainer.Model[*batch.Batch]
		tolerance float64
	}{
		{"tiny", &Classifier{Net: tinyResNet()}, 1e-4},
		{"tiny", &Classifier{Net: []Layer{&Sequential{Net: []Layer{&Sequential{}, &Sequential{Net: tinyResNet()}}}}}, 1e-4},
		{"squared", &Regressor{Net: tinyResNet(), Input: "image"}, 1e-4},
		{"small", &Classifier{Net: SmallResNet(3, 19, 14, 4)}, 1e-4},
		{"18", &Classifier{Net: ResNet18(3, 40, 36, 4)}, 1e-3},
	} {
		t.Run(c.golden, func(t *testing.T) {
			want, params := g.Steps[c.golden], c.model.Params()
			if len(params) != len(want.After) {
				t.Fatalf("%d parameters, PyTorch has %d", len(params), len(want.After))
			}
			allocateParams(params)
			if err := c.model.Init(1); err != nil {
				t.Fatal(err)
			}
			fillParams(params)
			ready := map[int]int{}
			loss, err := c.model.Step(t.Context(), newNoiseBatch(0, want.Shape[0], want.Shape[1:]...), 1, func(i int) { ready[i]++ })
			if err != nil {
				t.Fatal(err)
			}
			checkClose(t, "loss", []float32{float32(loss)}, []float32{want.Loss}, 1e-5)
			for i, p := range params {
				values, calls := p.Value.Host, 0
				if isTrainable(p) {
					values, calls = p.Grad.Host, 1
				}
				if ready[i] != calls {
					t.Errorf("%s was ready %d times", p.Name, ready[i])
				}
				var kept []float32
				for chunk := range slices.Chunk(values, (len(values)+want.Most-1)/want.Most) {
					kept = append(kept, chunk[0])
				}
				checkClose(t, p.Name, kept, want.After[i].floats(), c.tolerance)
			}
		})
	}
}

func TestPoolingMatchesPyTorch(t *testing.T) {
	g := readJSON[resnetGolden](t, "testdata/resnet.json")
	if len(g.Pool) == 0 || len(g.Mean) == 0 {
		t.Fatal("resnet.json has no cases")
	}
	for _, c := range g.Pool {
		c.checkLayer(t, &c.MaxPool2D)
	}
	for _, c := range g.Mean {
		c.checkLayer(t, &c.GlobalAvgPool)
	}
}

func TestResNetParamNamesMatchTorchvision(t *testing.T) {
	g := readJSON[resnetGolden](t, "testdata/resnet.json")
	for depth, net := range map[string][]Layer{"18": ResNet18(3, 224, 224, 1000), "34": ResNet34(3, 224, 224, 1000)} {
		var got []string
		for _, p := range collectParams(net) {
			dims := strings.NewReplacer("[", "", "]", "", " ", "x").Replace(fmt.Sprint(p.Shape))
			got = append(got, p.Name+" "+dims)
		}
		if want := strings.Split(g.Names[depth], ", "); !slices.Equal(got, want) {
			t.Errorf("ResNet%s has %q, want %q", depth, got, want)
		}
		if err := Check(net, []int{3, 224, 224}); err != nil {
			t.Error(err)
		}
	}
}

// With pretrained weights, ResNet18 computes the same logits as PyTorch. SHARDFEED_RESNET18 must point to a directory
// that contains model.safetensors from timm/resnet18.a1_in1k, and the logits.json that testdata/resnet.py generates
// for those weights.
func TestTrainedResNet18(t *testing.T) {
	from := os.Getenv("SHARDFEED_RESNET18")
	if from == "" {
		t.Skip("SHARDFEED_RESNET18 is not set")
	}
	weights, err := checkpoint.ReadFile(filepath.Join(from, "model.safetensors"))
	if err != nil {
		t.Fatal(err)
	}
	m := &Regressor{Net: ResNet18(3, 224, 224, 1000), Input: "image"}
	var logits []float32
	err = local.Spawn(t.Context(), 1, func(ctx context.Context, g *local.Group) error {
		ddp, err := trainer.New(ctx, g, m, plainSGD(0), trainer.Config{GlobalBatch: 2})
		if err == nil {
			err = ddp.Restore(ctx, 0, weights)
		}
		if err == nil {
			logits, err = m.Predict(ctx, newNoiseBatch(0, 2, 3, 224, 224), nil)
		}
		return err
	}).Wait()
	if err != nil {
		t.Fatal(err)
	}
	want := readJSON[struct{ Logits tensor }](t, filepath.Join(from, "logits.json"))
	checkClose(t, "logits", logits, want.Logits.floats(), 1e-5)
}

// trainAcrossRanks trains a model on 9 pseudorandom rows, and returns the values of its parameters and buffers. Rank
// i gets rows [split[i], split[i+1]), and calls StepEmpty if that range is empty.
func trainAcrossRanks(t *testing.T, split []int, shape []int, newModel func(g *local.Group) trainer.Model[*batch.Batch]) (values []float32, err error) {
	err = local.Spawn(t.Context(), len(split)-1, func(ctx context.Context, g *local.Group) error {
		m := newModel(g)
		ddp, err := trainer.New(ctx, g, m, plainSGD(0.05), trainer.Config{Seed: 1, GlobalBatch: 9, FirstBucket: 4, Bucket: 4})
		from, to := split[g.Rank()], split[g.Rank()+1]
		for step := 0; step < 4 && err == nil; step++ {
			if from == to {
				_, err = ddp.StepEmpty(ctx)
			} else {
				_, err = ddp.Step(ctx, newNoiseBatch(from, to, shape...))
			}
		}
		if g.Rank() == 0 {
			for _, p := range m.Params() {
				values = append(values, p.Value.Host...)
			}
		}
		return err
	}).Wait()
	return values, err
}

// checkMatchesSingleRank checks that training on 2 or 3 ranks produces the same parameters as training on one rank.
func checkMatchesSingleRank(t *testing.T, shape []int, newModel func(g *local.Group) trainer.Model[*batch.Batch]) {
	t.Helper()
	one, err := trainAcrossRanks(t, []int{0, 9}, shape, newModel)
	if err != nil {
		t.Fatal(err)
	}
	for _, split := range [][]int{{0, 4, 9}, {0, 1, 6, 9}, {0, 4, 4, 9}} {
		got, err := trainAcrossRanks(t, split, shape, newModel)
		if err != nil {
			t.Fatal(err)
		}
		checkClose(t, fmt.Sprint("cut at ", split), got, one, 1e-5)
	}
}

func TestMultiRankResNetMatchesSingleRank(t *testing.T) {
	checkMatchesSingleRank(t, []int{3, 19, 14}, func(g *local.Group) trainer.Model[*batch.Batch] {
		return &Classifier{Net: SyncBatchNorm(tinyResNet(), g)}
	})
	checkMatchesSingleRank(t, []int{3, 19, 14}, func(g *local.Group) trainer.Model[*batch.Batch] {
		net := append(tinyResNet(), &Residual{Main: []Layer{&Dropout{P: 0.5}}})
		return &Regressor{Net: SyncBatchNorm(net, g), Input: "image"}
	})
}
