package suite

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"image"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
)

// peerMeasures are the benchmarks that can use a third-party system as their baseline.
var peerMeasures = []measure{
	{"load/loader", "", everyWorkload, withPipeline(comparePeerLoaders)},
	{"ddp", "", "mnist", withPipeline(comparePeerDDP)},
	{"resnet18", "", noWorkload, measureResNet},
	{"order/epoch", "", noWorkload, comparePeerOrders},
	{"reshuffle/first", "", noWorkload, reshuffleFirst.run},
	{"reshuffle/epoch", "", noWorkload, reshuffleEpoch.run},
	{"reshuffle/memory", "", noWorkload, reshuffleMemory.run},
	{"reshuffle/batches", "", noWorkload, reshuffleBatches.run},
	{"allreduce", "", noWorkload, comparePeerAllReduce},
}

// Systems returns the systems that Peers can select.
func Systems() []Entry {
	return []Entry{
		{"np.take", "NumPy without a loader: single-threaded, with reused batch buffers"},
		{"torch", "PyTorch: DataLoader with single samples, DistributedSampler, DistributedDataParallel, and randperm"},
		{"torch batched", "PyTorch's DataLoader with __getitems__"},
		{"pillow", "Pillow in a thread pool, for images"},
		{"spdl", "SPDL"},
		{"grain", "Google Grain with single samples"},
		{"grain batched", "Google Grain with whole batches as elements"},
		{"streaming", "MosaicML Streaming"},
		{"dali", "NVIDIA DALI on the CPU"},
		{"gloo", "all-reduce with torch.distributed"},
		{"openmpi", "all-reduce with OpenMPI"},
	}
}

// Peers selects the systems to compare with.
type Peers struct {
	Names    []string      // names returned by Systems; nil means all
	Python   string        // interpreter with the systems installed; "" means the one from bench/peers/setup
	Script   string        // path of bench/peers/run.py; "" means the one in the clone in which bench/peers/setup ran
	Patience time.Duration // timeout for each response from a system; 0 means 5 minutes
	// LeftOut, if not nil, is called with the reason whenever a comparison is
	// skipped. The remaining comparisons still run.
	LeftOut func(what string, why error)
}

// prepare fills in the defaults for p.Python and p.Script, and checks that both exist and that p.Names contains only
// known systems.
func (p *Peers) prepare() error {
	if p.Python == "" {
		if runtime.GOOS == "windows" {
			return errors.New("bench: the baseline systems are not installed, and bench/peers/setup cannot install them on Windows; use WSL")
		}
		cache, err := os.UserCacheDir()
		if err != nil {
			return fmt.Errorf("bench: cannot determine where the baseline systems are installed: %w", err)
		}
		p.Python = filepath.Join(cache, "shardfeed", "peers", "bin", "python")
	}
	venv := filepath.Dir(filepath.Dir(p.Python))
	p.Script = cmp.Or(p.Script, filepath.Join(venv, "clone", "bench", "peers", "run.py"))
	for _, file := range []string{p.Python, p.Script} {
		if _, err := os.Stat(file); err != nil {
			return fmt.Errorf("bench: the baseline systems are not installed: %w; run bench/peers/setup in a clone of shardfeed", err)
		}
	}
	for _, name := range p.Names {
		if known := Systems(); !slices.ContainsFunc(known, func(e Entry) bool { return e.Name == name }) {
			return fmt.Errorf("bench: unknown baseline system %q; valid systems are %s", name, joinNames(known))
		}
	}
	return nil
}

// compareWith runs comp with the named third-party system as its baseline. If that system fails, or the checksum of
// its output differs from digest, compareWith calls p.LeftOut and returns nil. It does nothing if p.Names excludes
// the system.
func (p *Peers) compareWith(ctx context.Context, comp comparison, compare func(comparison) error, digest, benchmark, name string, args ...string) error {
	if p.Names != nil && !slices.Contains(p.Names, name) {
		return nil
	}
	baseline, err := p.start(ctx, benchmark, name, args...)
	if err == nil {
		if baseline.Digest == digest {
			comp.baselineName, comp.baseline = baseline.String(), baseline.op
			err = compare(comp)
		} else {
			err = peerError{fmt.Errorf("the baseline system returned incorrect or reordered samples: CRC-32 is %q, expected %q", baseline.Digest, digest)}
		}
		baseline.close()
	}
	if fault := (peerError{}); !errors.As(err, &fault) {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx) // the peer was killed because ctx was canceled
	}
	p.reportSkipped(name, comp.measure, comp.workload, err)
	return nil
}

func (p *Peers) reportSkipped(name, measure, workload string, reason error) {
	if p.LeftOut != nil {
		p.LeftOut(fmt.Sprintf("%s (%s, %s)", name, measure, workload), reason)
	}
}

// checkedBatches is the number of batches covered by the checksum that verifies a baseline system's output.
const checkedBatches = 32

// expectedChecksum returns the hexadecimal CRC-32 of the samples in the first checkedBatches batches. A baseline
// system must report the same value.
func expectedChecksum(d *workload.Data, steps []batch.Step) string {
	crc := crc32.NewIEEE()
	for k := range checkedBatches {
		for _, sample := range steps[k%len(steps)].Samples {
			crc.Write(d.Row(sample))
		}
	}
	return fmt.Sprintf("%08x", crc.Sum32())
}

// peerArgs returns the command-line arguments that make a baseline system load the same samples as p. It writes the
// sample order to a temporary file, which is removed when p is closed.
func peerArgs(p *rankPipeline) (args []string, err error) {
	dir, err := os.MkdirTemp("", "shardfeed-bench-")
	if err != nil {
		return nil, err
	}
	p.cleanups = append(p.cleanups, func() error { return os.RemoveAll(dir) })
	var order []byte
	for step := range p.plan.Epoch(0, 0) {
		for _, sample := range step.Samples {
			order = binary.NativeEndian.AppendUint64(order, uint64(sample))
		}
	}
	name := filepath.Join(dir, "order")
	return []string{
		"--data", p.data.Dir, "--order", name,
		"--batch", strconv.Itoa(p.plan.Size), "--check", strconv.Itoa(checkedBatches),
	}, os.WriteFile(name, order, 0o666)
}

// imageArgs returns the command-line arguments that tell a baseline system how to crop and resize the images in d,
// which all have the same size.
func imageArgs(d *workload.Data) ([]string, error) {
	size, err := d.Decoder.Size(d.File(0))
	if err != nil {
		return nil, err
	}
	crop := d.Decoder.Crop(0, 0, size, image.Pt(d.Decoder.Width, d.Decoder.Height))
	return []string{
		"--part", fmt.Sprintf("%d,%d,%d,%d", crop.Min.X, crop.Min.Y, crop.Max.X, crop.Max.Y),
		"--size", fmt.Sprintf("%d,%d", d.Decoder.Height, d.Decoder.Width),
	}, nil
}

func comparePeerLoaders(ctx context.Context, c Config, p *rankPipeline, compare func(comparison) error) error {
	d := p.data
	args, err := peerArgs(p)
	if err != nil {
		return err
	}
	comp := comparison{
		workload: d.Name, measure: "load/loader", metric: throughputMetric(float64(d.Batch), "samples/s"),
		subject: drainOp(ctx, p.fullBatches()), minReps: 16, // enough to make prefetched batches negligible
	}
	benchmark, systems := "load", []string{"np.take", "torch", "torch batched", "spdl", "grain", "grain batched", "streaming", "dali"}
	if d.Decoder != nil {
		benchmark, systems = "photos", []string{"pillow", "torch", "spdl", "dali"}
		more, err := imageArgs(d)
		if err != nil {
			return err
		}
		args = append(args, more...)
	}
	for _, name := range systems {
		if err := c.Peers.compareWith(ctx, comp, compare, expectedChecksum(d, p.fullSteps()), benchmark, name, args...); err != nil {
			return err
		}
	}
	return nil
}

// comparePeerDDP compares data-parallel training throughput with PyTorch's, both with a data loader and on a fixed
// batch.
func comparePeerDDP(ctx context.Context, c Config, p *rankPipeline, compare func(comparison) error) error {
	d := p.data
	args, err := peerArgs(p)
	if err != nil {
		return err
	}
	defer setBLASThreads(1)
	for world, name := range []string{"1 rank", "2 ranks"} {
		world++
		rank0, err := openRankPipeline(c, d, 0, world)
		if err != nil {
			return err
		}
		want := expectedChecksum(d, rank0.fullSteps())
		if err := rank0.close(); err != nil {
			return err
		}
		args := append(args, "--ranks", strconv.Itoa(world))
		ranks, err := startTraining(ctx, c, d, world)
		if err != nil {
			return err
		}
		comp := comparison{
			workload: d.Name + ", " + name, measure: "ddp", metric: throughputMetric(float64(world*d.Batch), "samples/s"), subject: ranks.op(0),
			minReps: 100, // one system's threads are still spinning when the other's round begins
		}
		err = c.Peers.compareWith(ctx, comp, compare, want, "train", "torch", args...)
		if err == nil {
			comp.workload, comp.subject = comp.workload+", a fixed batch", ranks.op(1)
			err = c.Peers.compareWith(ctx, comp, compare, want, "train", "torch", append(args, "--fixed")...)
		}
		if err := errors.Join(err, ranks.stop()); err != nil {
			return err
		}
	}
	return nil
}

// comparePeerAllReduce compares all-reduce throughput on two ranks with OpenMPI and Gloo. The ranks are processes if
// possible, and goroutines otherwise.
func comparePeerAllReduce(ctx context.Context, c Config, _ *workload.Data, compare func(comparison) error) error {
	var ranks *rankPool
	kind := "processes"
	if c.canRunRanksAsProcesses() {
		ranks = startProcesses(ctx, c.Program, task{})
	} else {
		ranks, kind = startGoroutines(ctx, 2, prepareAllReduce), "goroutines"
	}
	for i, size := range vectorSizes {
		if size != 1<<10 && size != 1<<20 && size != 64<<20 {
			continue // a peer takes seconds to find its best setting for a size
		}
		sums := make([]byte, 0, size) // rank r starts with the values r+1+i%5
		for i := range size / 4 {
			sums = binary.NativeEndian.AppendUint32(sums, math.Float32bits(float32(3+2*(i%5))))
		}
		comp := comparison{
			workload: fmt.Sprintf("2 %s, %s", kind, formatSize(size)),
			measure:  "allreduce",
			metric:   throughputMetric(float64(size)/1e9, "GB/s"),
			subject:  ranks.op(i),
		}
		for _, name := range []string{"openmpi", "gloo"} {
			err := c.Peers.compareWith(ctx, comp, compare, fmt.Sprintf("%08x", crc32.ChecksumIEEE(sums)), "allreduce", name, "--bytes", strconv.Itoa(size))
			if err != nil {
				return errors.Join(err, ranks.stop())
			}
		}
	}
	return ranks.stop()
}
