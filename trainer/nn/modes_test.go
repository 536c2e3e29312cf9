package nn

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// newSmallNet returns a small CNN with BatchNorm and Dropout layers, for 3×6×6 images and four classes.
func newSmallNet() []Layer {
	return []Layer{
		&Conv2D{Name: "conv", In: 3, Out: 4, Height: 6, Width: 6, Kernel: 3, Padding: 1},
		&MaxPool2D{Height: 6, Width: 6, Size: 2},
		&BatchNorm{Name: "bn", Channels: 4},
		new(ReLU),
		&Linear{Name: "fc1", In: 36, Out: 8},
		&BatchNorm{Name: "bn1", Channels: 8},
		new(ReLU),
		&Dropout{P: 0.4},
		&Linear{Name: "fc2", In: 8, Out: 4},
	}
}

// Calling Evaluate and Predict between training steps does not change the parameters or the training losses.
func TestEvaluationDoesNotAffectTraining(t *testing.T) {
	e, other := randomExamples(7, 108, 4), randomExamples(20, 108, 4)
	a, b := newClassifier(t, newSmallNet()), newClassifier(t, newSmallNet())
	for range 3 {
		la := runStep(t, a, e, 1)
		evaluate(t, b, other)
		if _, err := b.Predict(t.Context(), other.toBatch(), nil); err != nil {
			t.Fatal(err)
		}
		lb := runStep(t, b, e, 1)
		if la != lb || !slices.Equal(snapshotParams(a.Params()), snapshotParams(b.Params())) {
			t.Errorf("loss %v without evaluation, %v with it, or other parameters", la, lb)
		}
	}
	batches := slices.IndexFunc(a.Params(), func(p *trainer.Param) bool { return p.Name == "bn.num_batches_tracked" })
	if v := a.Params()[batches].Value.Host[0]; v != 3 {
		t.Errorf("%v batches tracked after 3 steps", v)
	}
	// Evaluation uses the running statistics, so the loss of a row does not depend on the other rows in the batch.
	one := e
	one.Values, one.Labels, one.Rows = e.Values[:108], e.Labels[:1], 1
	rest := e
	rest.Values, rest.Labels, rest.Rows = e.Values[108:], e.Labels[1:], 6
	if x, y, z := evaluate(t, a, e).Loss, evaluate(t, a, one).Loss, evaluate(t, a, rest).Loss; math.Abs(x-y-z) > 1e-5 {
		t.Errorf("the loss of 7 rows is %v, of 1 and 6 alone %v and %v", x, y, z)
	}
}

// The training loss of a model with Dropout is reproducible, and changes if the seed, the epoch or a sample index
// changes.
func TestDropoutDependsOnSeedEpochAndSamples(t *testing.T) {
	loss := func(seed uint64, epoch int, samples []int) float64 {
		c, e := newClassifier(t, newSmallNet()), randomExamples(7, 108, 4)
		values := snapshotParams(c.Params())
		if err := c.Init(seed); err != nil {
			t.Fatal(err)
		}
		for _, p := range c.Params() { // restore the weights from seed 1, so that only the masks differ
			values = values[copy(p.Value.Host, values)+len(p.Grad.Host):]
		}
		e.Epoch, e.Samples = epoch, samples
		return runStep(t, c, e, 1)
	}
	base := loss(1, 2, []int{3, 1, 4, 15, 9, 2, 6})
	if again := loss(1, 2, []int{3, 1, 4, 15, 9, 2, 6}); again != base {
		t.Errorf("the loss is not reproducible: got %v, then %v", base, again)
	}
	for what, other := range map[string]float64{
		"seed": loss(2, 2, []int{3, 1, 4, 15, 9, 2, 6}), "epoch": loss(1, 3, []int{3, 1, 4, 15, 9, 2, 6}), "sample": loss(1, 2, []int{3, 1, 4, 15, 9, 2, 7}),
	} {
		if other == base {
			t.Errorf("with another %s the loss is still %v", what, other)
		}
	}
}

// Two consecutive Dropout layers with P=0.5 use independent masks, so about a quarter of the values survive.
func TestDropoutLayersUseIndependentMasks(t *testing.T) {
	c := newClassifier(t, []Layer{&Dropout{P: 0.5}, &Dropout{P: 0.5}})
	c.runner.pass = Pass{Train: true}
	y, err := c.runner.forward(c.Net, Matrix{Rows: 1, Cols: 1000, Data: slices.Repeat([]float32{1}, 1000)}, shape{})
	if err != nil {
		t.Fatal(err)
	}
	passed := 0
	for _, v := range y.Data {
		if v != 0 {
			passed++
		}
	}
	if passed < 180 || passed > 320 { // 250 ± five standard deviations
		t.Errorf("%d of 1000 values survived, want about 250", passed)
	}
}

// Step neither computes gradients for frozen parameters nor reports them as ready. The backward pass stops at the
// earliest layer with a trainable parameter.
func TestBackwardSkipsFrozenParams(t *testing.T) {
	for _, frozen := range [][]string{{"conv"}, {"conv", "bn.", "fc1"}, {"fc2"}, {"weight"}, {"bias"}, {"conv", "bn", "fc1", "fc2.weight"}, {""}} {
		whole, c := newClassifier(t, newSmallNet()), newClassifier(t, newSmallNet())
		var want, got []string
		for _, p := range c.Params() {
			if slices.ContainsFunc(frozen, func(part string) bool { return strings.Contains(p.Name, part) }) && p.Role == trainer.Trained {
				if p.Role = trainer.Frozen; len(frozen) > 1 {
					p.Grad.Host = nil
				}
			}
			if p.Role == trainer.Trained {
				want = append(want, p.Name)
			}
		}
		slices.Reverse(want)
		e := randomExamples(7, 108, 4)
		runStep(t, whole, e, 1)
		if _, err := c.Step(t.Context(), e.toBatch(), 1, func(i int) { got = append(got, c.Params()[i].Name) }); err != nil {
			t.Error(err)
		}
		if !slices.Equal(got, want) {
			t.Errorf("without %v: ready are %v, want %v", frozen, got, want)
		}
		for i, p := range c.Params() {
			if p.Role == trainer.Frozen && slices.ContainsFunc(p.Grad.Host, func(g float32) bool { return g != 0 }) {
				t.Errorf("without %v: %s has a gradient", frozen, p.Name)
			}
			if q := whole.Params()[i]; p.Role == trainer.Trained && !slices.Equal(p.Grad.Host, q.Grad.Host) {
				t.Errorf("without %v: %s has another gradient", frozen, p.Name)
			}
		}
		lowest := slices.IndexFunc(c.Net, func(l Layer) bool { return slices.ContainsFunc(l.Params(), isTrainable) })
		for i, l := range c.Net {
			dx := reflect.ValueOf(l).Elem().FieldByName("dx").FieldByName("Data")
			if computed := !dx.IsNil(); computed != (lowest >= 0 && i > lowest) {
				t.Errorf("without %v, the lowest trained parameter in layer %d: layer %d has its input's gradient: %v", frozen, lowest, i, computed)
			}
		}
	}
}

// Training produces the same parameters no matter how the batch is split across ranks, even if a rank receives an
// empty batch or calls StepEmpty.
func TestMultiRankTrainingMatchesSingleRank(t *testing.T) {
	const steps = 20
	e := randomExamples(9, 108, 4)
	e.Samples, e.Epoch = []int{4, 8, 15, 16, 23, 42, 7, 9, 11}, 1
	run := func(split []int, idle int) []float32 {
		t.Helper()
		var values []float32
		err := local.Spawn(t.Context(), len(split)-1, func(ctx context.Context, g *local.Group) error {
			c := &Classifier{Net: SyncBatchNorm(newSmallNet(), g)}
			ddp, err := trainer.New(ctx, g, c, plainSGD(0.1), trainer.Config{Seed: 1, GlobalBatch: 9, FirstBucket: 4, Bucket: 4})
			if err != nil {
				return err
			}
			from, to := split[g.Rank()], split[g.Rank()+1]
			mine := Examples{Values: e.Values[from*108 : to*108], Labels: e.Labels[from:to], Samples: e.Samples[from:to], Epoch: e.Epoch, Rows: to - from}
			for range steps {
				if g.Rank() == idle {
					_, err = ddp.StepEmpty(ctx)
				} else {
					_, err = ddp.Step(ctx, mine.toBatch())
				}
				if err != nil {
					return err
				}
			}
			if g.Rank() == 0 {
				for _, p := range c.Params() {
					values = append(values, p.Value.Host...)
				}
			}
			return nil
		}).Wait()
		if err != nil {
			t.Fatal(err)
		}
		return values
	}
	one := run([]int{0, 9}, -1)
	for _, split := range [][]int{{0, 4, 9}, {0, 1, 9}, {0, 0, 9}, {0, 9, 9}, {0, 3, 3, 9}, {0, 1, 2, 3, 9}, {0, 0, 0, 4, 5, 9}} {
		checkClose(t, fmt.Sprint("cut at ", split), run(split, -1), one, 1e-4)
	}
	checkClose(t, "with an idle rank", run([]int{0, 4, 4, 9}, 1), one, 1e-4)
}

// plainSGD is a minimal gradient descent optimizer. Its value is the learning rate.
type plainSGD float32

func (d plainSGD) Update(u trainer.Update) error {
	for i, g := range u.Grad.Host {
		u.Value.Host[i] -= float32(d) * float32(u.Scale) * g
	}
	clear(u.Grad.Host)
	return nil
}

func (plainSGD) State() map[string]trainer.Floats   { return nil }
func (plainSGD) Restore(map[string][]float32) error { return nil }

// Like Step with an empty batch, StepEmpty takes part in all SyncBatchNorm collectives, but changes no parameters or
// gradients.
func TestStepEmpty(t *testing.T) {
	for name, pass := range map[string]func(*Classifier) error{
		"StepEmpty": func(c *Classifier) error { return c.StepEmpty(t.Context(), func(int) {}) },
		"Step": func(c *Classifier) error {
			_, err := c.Step(t.Context(), Examples{}.toBatch(), 1, func(int) {})
			return err
		},
	} {
		left := 4
		c := newClassifier(t, SyncBatchNorm(newSmallNet(), faultyGroup{callsLeft: &left}))
		before := snapshotParams(c.Params())
		if err := pass(c); err != nil || left != 0 || !slices.Equal(snapshotParams(c.Params()), before) {
			t.Errorf("%s: %v, %d exchanges left of 4, or parameters have changed", name, err, left)
		}
	}
	cause := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	if err := newClassifier(t, newSmallNet()).StepEmpty(ctx, func(int) {}); !errors.Is(err, cause) {
		t.Errorf("with a cancelled context: %v", err)
	}
}

// faultyGroup is a fake two-rank group whose AllGather fails after *callsLeft calls. Until then, it returns peerData,
// if set, as the message from rank 1.
type faultyGroup struct {
	trainer.Group
	callsLeft *int
	peerData  []byte
}

var errDead = errors.New("rank 1 is dead")

func (b faultyGroup) Rank() int { return 0 }
func (b faultyGroup) Size() int { return 2 }

func (b faultyGroup) AllGather(_ context.Context, msg []byte) ([][]byte, error) {
	if b.callsLeft == nil || *b.callsLeft == 0 {
		return nil, errDead
	}
	*b.callsLeft--
	if b.peerData == nil {
		return [][]byte{msg, msg}, nil
	}
	return [][]byte{msg, b.peerData}, nil
}

// If a SyncBatchNorm collective fails in the forward or backward pass, Step returns an error that names the layer.
func TestSyncBatchNormReportsFailedCollective(t *testing.T) {
	for exchanges, layer := range []string{"bn1", "bn2", "bn2", "bn1", ""} {
		left := exchanges
		c := newClassifier(t, SyncBatchNorm(CNN(1, 16, 16, 3), faultyGroup{callsLeft: &left}))
		_, err := c.Step(t.Context(), randomExamples(5, 256, 3).toBatch(), 1, func(int) {})
		if layer == "" && err != nil || layer != "" && (!errors.Is(err, errDead) || !strings.Contains(err.Error(), "layer "+layer)) {
			t.Errorf("after %d exchanges: %v, want one of %s", exchanges, err, layer)
		}
		if left = exchanges; layer != "" {
			if err := c.StepEmpty(t.Context(), func(int) {}); !errors.Is(err, errDead) {
				t.Errorf("StepEmpty after %d exchanges: %v", exchanges, err)
			}
		}
	}
	left := 9
	c := newClassifier(t, SyncBatchNorm(CNN(1, 16, 16, 3), faultyGroup{callsLeft: &left, peerData: []byte("what?")}))
	_, err := c.Step(t.Context(), randomExamples(5, 256, 3).toBatch(), 1, func(int) {})
	if want := "layer bn1: rank 1 sent 5 bytes of batch statistics, expected 200"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
}

// Score.Sum adds up the scores of all ranks, even if the ranks saw different numbers of classes or no rows at all.
func TestScoreSum(t *testing.T) {
	scores := []Score{
		{Classes: []Tally{{3, 2}, {4, 4}}, Loss: 1.5},
		{},
		{Classes: []Tally{{0, 0}, {1, 0}, {2, 1}}, Loss: 0.25},
	}
	want := Score{Classes: []Tally{{3, 2}, {5, 4}, {2, 1}}, Loss: 1.75}
	err := local.Spawn(t.Context(), len(scores), func(ctx context.Context, g *local.Group) error {
		sum, err := scores[g.Rank()].Sum(ctx, g)
		if err == nil && !reflect.DeepEqual(sum, want) {
			err = fmt.Errorf("%+v, want %+v", sum, want)
		}
		return err
	}).Wait()
	if err != nil {
		t.Error(err)
	}
	if a := want.All(); a != (Tally{10, 7}) || a.Accuracy() != 0.7 || want.MeanLoss() != 0.175 || want.Classes[1].Accuracy() != 0.8 {
		t.Errorf("%+v: accuracy %v, loss %v", a, a.Accuracy(), want.MeanLoss())
	}
	var none Score
	if none.All().Accuracy() != 0 || none.MeanLoss() != 0 {
		t.Errorf("the empty Score has accuracy %v and loss %v", none.All().Accuracy(), none.MeanLoss())
	}
	for _, bring := range [][]byte{{}, []byte("12345"), binary.LittleEndian.AppendUint64(nil, 1)[:7], make([]byte, 16)} {
		left := 1
		if _, err := none.Sum(t.Context(), faultyGroup{callsLeft: &left, peerData: bring}); err == nil || !strings.Contains(err.Error(), "rank 1 sent") {
			t.Errorf("Sum with a %d-byte message: got %v, want an error that names rank 1", len(bring), err)
		}
	}
	if _, err := none.Sum(t.Context(), faultyGroup{}); !errors.Is(err, errDead) {
		t.Errorf("Sum with a failed group: got %v, want %v", err, errDead)
	}
}

// Once a CNN has processed its largest batch, Step and Evaluate do not allocate.
func TestCNNDoesNotAllocateAfterWarmup(t *testing.T) {
	for _, e := range availableEngines(t) {
		if strings.HasPrefix(e, "openblas") {
			continue // see TestMLPDoesNotAllocateAfterWarmup
		}
		useEngine(t, e)
		c, ready, ctx := newClassifier(t, newSmallNet()), func(int) {}, t.Context()
		large, few := randomExamples(32, 108, 4), randomExamples(5, 108, 4)
		runStep(t, c, large, 1)
		score := evaluate(t, c, large)
		batches := []*batch.Batch{large.toBatch(), few.toBatch()}
		if n := testing.AllocsPerRun(10, func() {
			for _, b := range batches {
				c.Step(ctx, b, 1, ready)
				c.Evaluate(ctx, b, &score)
			}
		}); n > 0 {
			t.Errorf("%s: %v allocations, want 0", e, n)
		}
	}
}
