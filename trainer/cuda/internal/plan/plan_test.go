package plan

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/cudnn"
	"github.com/shardfeed/shardfeed/trainer/cuda/internal/kernels"
	"github.com/shardfeed/shardfeed/trainer/internal/modelstate"
	"github.com/shardfeed/shardfeed/trainer/nn"
)

func compileNet(t *testing.T, net []nn.Layer, c Config) *Plan {
	t.Helper()
	c.Type, c.CrossEntropy = BFloat16, true
	c.Convolve = func(cudnn.Shape, cudnn.Direction) (*cudnn.Convolution, error) { return new(cudnn.Convolution), nil }
	p, err := Compile(net, (&nn.Sequential{Net: net}).Params(), c)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// kernelNames returns the kernels that p launches, without the suffix of their type.
func kernelNames(p *Plan) (names []string) {
	for _, s := range p.Segments {
		for _, op := range s.Ops {
			if l, ok := op.Action.(kernels.Launch); ok {
				names = append(names, strings.TrimSuffix(l.Kernel, "_bf16"))
			}
		}
	}
	return names
}

// ResNet-18 has 20 BatchNorms. Its ReLUs, additions and max pooling need no pass of their own over a large tensor.
func TestResNetIsFused(t *testing.T) {
	counts := map[string]int{}
	for _, name := range kernelNames(compileNet(t, nn.ResNet18(3, 224, 224, 1000), Config{Rows: 4, Shape: []int{3, 224, 224}, Train: true})) {
		counts[name]++
	}
	for name, want := range map[string]int{"moments": 20, "activate": 21, "activate_back": 21, "normalize_back": 19, "max_pool_back": 1, "regroup": 0} {
		if counts[name] != want {
			t.Errorf("the plan launches %s %d times, want %d", name, counts[name], want)
		}
	}
}

// Training keeps little more than what the backward pass reads, which is 6.1 times the stem. Inference keeps only the
// tensors of one layer.
func TestResNetReusesMemory(t *testing.T) {
	const rows, stem = 256, 256 * 112 * 112 * 64 * 2 // stem is the size of the first convolution's output
	for train, limit := range map[bool]int{true: 13 * stem / 2, false: 2 * stem} {
		if p := compileNet(t, nn.ResNet18(3, 224, 224, 1000), Config{Rows: rows, Shape: []int{3, 224, 224}, Train: train}); p.Bytes > limit {
			t.Errorf("with Train %v, the arena has %d bytes, want at most %d", train, p.Bytes, limit)
		}
	}
}

func TestSegmentsEndAtBuckets(t *testing.T) {
	net := nn.MLP(4, 4, 4, 4)
	modelstate.Of(net[2].Params()[0]).EndsBucket = true
	var got [][]int
	for _, s := range compileNet(t, net, Config{Rows: 2, Shape: []int{4}, Train: true}).Segments {
		got = append(got, s.Ready)
	}
	if want := [][]int{{5, 4, 3, 2}, {1, 0}}; !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("the segments complete the parameters %v, want %v", got, want)
	}
}

type twoRanks struct{ trainer.AllGatherer }

func (twoRanks) Size() int { return 2 }

// A rank without rows doesn't know the shape of the input, but must make the same exchanges as the other ranks.
func TestExchangesDoNotDependOnRows(t *testing.T) {
	norm := func(name string) nn.Layer { return &nn.BatchNorm{Name: name, Channels: 2, Group: twoRanks{}} }
	net := []nn.Layer{norm("a"), &nn.Residual{
		Main:     []nn.Layer{norm("b"), &nn.MaxPool2D{Height: 3, Width: 3, Size: 1}},
		Shortcut: []nn.Layer{norm("c")},
	}}
	for rows := range 2 {
		got := ""
		for _, s := range compileNet(t, net, Config{Rows: rows, Shape: []int{2, 3, 3}, Train: true}).Segments {
			if s.Exchange != nil {
				got += s.Exchange.Layer.Name
			}
		}
		if got != "abccb" {
			t.Errorf("with %d rows, the exchanges are those of the layers %q, want abccb", rows, got)
		}
	}
}

func TestLiveTensorsNeverOverlap(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		tensors := make([]*Tensor, 30)
		for i := range tensors {
			tensors[i] = &Tensor{Rows: r.IntN(9), Area: 1 + r.IntN(20), Channels: 1 + r.IntN(40), Type: Float32}
			tensors[i].useAt(1 + r.IntN(20))
			tensors[i].useAt(1 + r.IntN(20))
		}
		bytes := arrange(tensors)
		for i, a := range tensors {
			if a.offset%alignment != 0 || a.offset+a.Bytes() > bytes {
				t.Fatalf("seed %d: %+v is misaligned, or outside the arena of %d bytes", seed, a, bytes)
			}
			for _, b := range tensors[:i] {
				if max(a.first, b.first) <= min(a.last, b.last) && max(a.offset, b.offset) < min(a.offset+a.Bytes(), b.offset+b.Bytes()) {
					t.Fatalf("seed %d: %+v overlaps %+v", seed, a, b)
				}
			}
		}
	}
}
