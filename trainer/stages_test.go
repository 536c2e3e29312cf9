package trainer_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/loop"
	"github.com/shardfeed/shardfeed/trainer/nn"
	"github.com/shardfeed/shardfeed/trainer/optim"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

// clusterDataset is a synthetic dataset with 3 features and 2 classes. Its value is the number of samples.
type clusterDataset int

func (n clusterDataset) Len() int { return int(n) }

func (clusterDataset) Read(_ context.Context, step batch.Step) (*batch.Batch, error) {
	var features []float32
	var labels []int64
	for _, sample := range step.Samples {
		r := sampler.Rand(3, 0, sample)
		class := r.IntN(2)
		features = append(features, r.Float32()+float32(class), r.Float32(), r.Float32()-float32(class))
		labels = append(labels, int64(class))
	}
	return batch.From(step, batch.Values("image", features, 3), batch.Values("label", labels))
}

// inputSumLayer is a custom layer that accumulates the sum of its inputs in a buffer, even if the buffer is marked as
// frozen.
type inputSumLayer struct{ sum trainer.Param }

func (l *inputSumLayer) Params() []*trainer.Param                           { return []*trainer.Param{&l.sum} }
func (*inputSumLayer) Init(*rand.Rand)                                      {}
func (*inputSumLayer) Gradient(nn.Matrix)                                   {}
func (*inputSumLayer) Backward(_ *nn.Pass, dy nn.Matrix) (nn.Matrix, error) { return dy, nil }

func (l *inputSumLayer) Forward(p *nn.Pass, x nn.Matrix) (nn.Matrix, error) {
	for _, v := range x.Data {
		if p.Train {
			l.sum.Value.Host[0] += v
		}
	}
	return x, nil
}

// These are the user mistakes that a trainingProgram can make. Each value is a substring of the expected error.
const (
	noMistake       = ""
	perRankSchedule = "learning rate mismatch"
	sharedOptimizer = "multiple ranks share the same optimizer"
	frozenBuffer    = "tracker.sum; these parameters were modified although their Role is Frozen"
)

// trainingProgram describes a randomly generated, multi-stage training run.
type trainingProgram struct {
	ranks   int
	samples int
	sync    bool // whether to use SyncBatchNorm
	mistake string
	stages  []trainingStage
}

type trainingStage struct {
	order      sampler.Distributed
	accumulate int
	dropLast   bool
	adam       bool
	frozen     []string // names of the frozen layers
	newHead    bool
}

func randomTrainingProgram(r *rand.Rand) trainingProgram {
	p := trainingProgram{ranks: 2 + r.IntN(3), samples: 25 + r.IntN(40), sync: r.IntN(2) == 0}
	p.mistake = []string{noMistake, noMistake, perRankSchedule, perRankSchedule, sharedOptimizer, frozenBuffer}[r.IntN(6)]
	for range 1 + r.IntN(3) {
		s := trainingStage{accumulate: 1 + r.IntN(3), dropLast: r.IntN(2) == 0, adam: r.IntN(2) == 0, newHead: r.IntN(3) == 0}
		s.order = sampler.Distributed{
			Order:  sampler.Shuffled(p.samples),
			Seed:   r.Uint64(),
			Global: p.ranks * (2 + r.IntN(3)),
			Tail:   []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven}[r.IntN(3)],
		}
		for _, i := range r.Perm(3)[:r.IntN(3)] {
			s.frozen = append(s.frozen, []string{"body", "norm", "head"}[i])
		}
		p.stages = append(p.stages, s)
	}
	return p
}

// snapshot maps parameter names to copies of their values.
type snapshot map[string][]float32

func takeSnapshot(m loop.Model) snapshot {
	s := snapshot{}
	for _, p := range m.Params() {
		s[p.Name] = slices.Clone(p.Value.Host)
	}
	return s
}

// run trains all stages and returns snapshots of the model, indexed by rank and then by update.
func (p trainingProgram) run(ctx context.Context) (history [][]snapshot, err error) {
	history = make([][]snapshot, p.ranks)
	shared := &optim.SGD{Momentum: 0.9}
	err = local.Spawn(ctx, p.ranks, func(ctx context.Context, g *local.Group) error {
		model := &nn.Classifier{Net: []nn.Layer{
			&nn.Linear{Name: "body", In: 3, Out: 5},
			&nn.BatchNorm{Name: "norm", Channels: 5},
			&inputSumLayer{trainer.Param{Name: "tracker.sum", Role: trainer.Buffer}},
			&nn.Linear{Name: "head", In: 5, Out: 2},
		}}
		if p.sync {
			model.Net = nn.SyncBatchNorm(model.Net, g)
		}
		for i, s := range p.stages {
			if s.newHead {
				model.Net[3] = &nn.Linear{Name: "head", In: 5, Out: 2 + i}
			}
			stays := p.setRoles(model, s)
			run := loop.Run{
				Data: clusterDataset(p.samples), Order: s.order, DropLast: s.dropLast, Epochs: 2, Model: model,
				Optimizer: p.newOptimizer(s, g),
				DDP:       trainer.Config{Accumulate: s.accumulate, KeepWeights: true},
				Log:       slog.New(slog.DiscardHandler),
			}
			if p.mistake == sharedOptimizer && i == len(p.stages)-1 {
				run.Optimizer = shared
			}
			run.OnStep = func(step loop.Step) error {
				if !step.Updated {
					return nil
				}
				now := takeSnapshot(model)
				history[g.Rank()] = append(history[g.Rank()], now)
				for name, values := range stays {
					if !slices.Equal(now[name], values) {
						return fmt.Errorf("%s is frozen, but went from %v to %v", name, values, now[name])
					}
				}
				return nil
			}
			if _, err := run.Train(ctx, g); err != nil {
				return err
			}
		}
		return nil
	}).Wait()
	return history, err
}

// setRoles freezes the layers listed in s, including their buffers. It returns a snapshot of the frozen weights and
// biases that are already initialized.
func (p trainingProgram) setRoles(model loop.Model, s trainingStage) snapshot {
	stays := snapshot{}
	for _, param := range model.Params() {
		layer, kind, _ := strings.Cut(param.Name, ".")
		switch {
		case layer == "tracker" && p.mistake == frozenBuffer:
			param.Role = trainer.Frozen
		case layer == "tracker":
		case slices.Contains(s.frozen, layer):
			param.Role = trainer.Frozen
			if (kind == "weight" || kind == "bias") && param.Value.Len() > 0 {
				stays[param.Name] = slices.Clone(param.Value.Host)
			}
		default:
			param.Role = trainer.Trained
		}
	}
	return stays
}

func (p trainingProgram) newOptimizer(s trainingStage, g trainer.Group) trainer.Optimizer {
	s.order.Rank, s.order.World = g.Rank(), g.Size()
	steps := s.order.Steps()
	if p.mistake == perRankSchedule {
		steps = s.order.Batches().Steps()
	}
	if s.adam {
		return &optim.AdamW{LR: optim.Cosine(0.01, 2*steps, 0), WeightDecay: 0.1}
	}
	return &optim.SGD{LR: optim.Linear(0.05, 2*steps), Momentum: 0.9}
}

// Randomly generated training runs, with and without user mistakes, must either keep the parameters and buffers
// identical on all ranks after every update, or fail with an error that names the cause.
func TestRanksNeverDivergeSilently(t *testing.T) {
	const oneRow = "norm" // BatchNorm can't train on a single row
	outcomes := map[string]int{}
	for seed := range uint64(300) {
		p := randomTrainingProgram(rand.New(rand.NewPCG(seed, 1)))
		history, err := p.run(t.Context())
		for rank, updates := range history {
			for i := range min(len(updates), len(history[0])) {
				if !maps.EqualFunc(updates[i], history[0][i], slices.Equal) {
					t.Fatalf("seed %d, %+v: after update %d rank %d has %v, but rank 0 has %v", seed, p, i, rank, updates[i], history[0][i])
				}
			}
			if err == nil && (len(updates) == 0 || len(updates) != len(history[0])) {
				t.Fatalf("seed %d, %+v: rank %d made %d updates, rank 0 made %d", seed, p, rank, len(updates), len(history[0]))
			}
		}
		switch {
		case err == nil && (p.mistake == noMistake || p.mistake == perRankSchedule):
			outcomes[noMistake]++
		case err != nil && p.mistake != noMistake && strings.Contains(err.Error(), p.mistake):
			outcomes[p.mistake]++
		case err != nil && strings.Contains(err.Error(), oneRow) && strings.Contains(err.Error(), "increase the batch size"):
			outcomes[oneRow]++
		default:
			t.Fatalf("seed %d, %+v: the error is %v", seed, p, err)
		}
	}
	t.Log(outcomes)
	for _, outcome := range []string{noMistake, perRankSchedule, sharedOptimizer, frozenBuffer} {
		if outcomes[outcome] == 0 {
			t.Errorf("no program has the outcome %q: %v", outcome, outcomes)
		}
	}
}
