package suite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/workload"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Config selects what to measure. The zero Config measures everything except
// large sizes, separate processes and other systems.
type Config struct {
	// Workloads and Measures select what to run, by the names that List returns.
	// nil selects everything except the measures that List marks "only if named".
	// The name "load" selects all measures that start with "load/". If Workloads
	// is set, measures that use no workload run only if they are listed in Measures.
	Workloads, Measures []string
	// Time is the approximate duration of each comparison. 0 means 600 ms.
	Time time.Duration
	// Seed is the seed of the data and of the sample order.
	Seed uint64
	// Dir is the directory for the data. "" means workload.Dir.
	Dir string
	// Rows limits the number of samples in a workload, and makes batches
	// smaller. 0 means no limit.
	Rows int
	// Long adds larger sizes to the measures that run at several sizes. These
	// runs take minutes.
	Long bool
	// Program is a command that calls Rank, to run ranks as processes. If it is
	// nil, measurements that require separate processes are skipped. On Windows,
	// those that run ranks as processes are always skipped. In both cases, the
	// measure "ddp" runs its ranks as goroutines instead.
	Program []string
	// Peers selects other systems as baselines. nil means none.
	Peers *Peers
	// Progress is called before each measure on each workload. nil means no
	// progress reports.
	Progress func(done, total int)
}

// limitSizes removes the elements of sizes that exceed limit, unless c.Long is set, and returns the modified slice.
func (c Config) limitSizes(limit int, sizes []int) []int {
	return slices.DeleteFunc(sizes, func(n int) bool { return n > limit && !c.Long })
}

type measure struct {
	name, description string
	workload          string // a workload name, everyWorkload or noWorkload
	run               measureFunc
}

// A measureFunc implements a benchmark. It sets up one or more comparisons, calls compare to run each of them, and
// cleans up. It returns any error from compare.
type measureFunc func(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error

const (
	everyWorkload = "all"
	noWorkload    = ""
)

var measures = []measure{
	{
		name: "load/gather",
		description: "single-threaded copying of rows from shards to page-locked memory, " +
			"compared with memcpy of the same bytes",
		workload: everyWorkload,
		run:      measureLoad("load/gather", gatherOp),
	},
	{"load/loader", "like load/gather, but using the loader's workers", everyWorkload, measureLoad("load/loader", loaderOp)},
	{"load/device", "like load/loader, but also copying the batches to a simulated device", everyWorkload, measureLoad("load/device", deviceOp)},
	{"wait", "the fraction of time that a device waits for data when a training step is slower than loading", everyWorkload, withPipeline(measureWait)},
	{"ddp", "training an MLP (784-512-10) on 1 and 2 ranks, compared with training on one fixed batch", "mnist", measureDDP},
	{"loop", "the loader's overhead per batch, with a no-op fetch function", noWorkload, measureLoop},
	{"order/epoch", "the time to the first sample of a new epoch, for a dataset of a million samples", noWorkload, measureEpoch},
	{"order/index", "the time to compute each sample's index, over whole epochs", noWorkload, measureIndex},
	{"allreduce", "a float32 all-reduce on two ranks, run as goroutines and as processes, compared with memcpy", noWorkload, measureAllReduce},
}

// largeMeasures are the expensive benchmarks, which run only if they are listed in Config.Measures.
var largeMeasures = []measure{
	{"reshuffle/first", "the time until one of 8 ranks gets the first index of a new epoch (only if named, or with --peers)", noWorkload, reshuffleFirst.run},
	{"reshuffle/epoch", "the time until one of 8 ranks gets all its indices of a new epoch (only if named, or with --peers)", noWorkload, reshuffleEpoch.run},
	{"reshuffle/memory", "the memory that one of 8 ranks needs for the indices of an epoch (only if named, or with --peers)", noWorkload, reshuffleMemory.run},
	{"reshuffle/batches", "like reshuffle/epoch, but in batches of 256 (only if named, or with --peers)", noWorkload, reshuffleBatches.run},
	{"resnet18", "training ResNet-18 on one thread (only if named, or with --peers)", noWorkload, measureResNet},
}

// Entry is the name and description of a workload, a measure or a baseline system, as returned by
// [List] and [Systems]. It is unrelated to cache entries.
type Entry struct{ Name, About string }

// List returns the workloads and the measures.
func List() (workloads, kinds []Entry) {
	for _, w := range workload.All() {
		workloads = append(workloads, Entry{w.Name, w.About})
	}
	for _, m := range slices.Concat(measures, largeMeasures) {
		kinds = append(kinds, Entry{m.name, m.description})
	}
	return workloads, kinds
}

// Validate returns an error if a name is unknown, if nothing is selected, or if
// Peers is set and the other systems are not installed.
func (c Config) Validate() error {
	_, err := c.plan()
	return err
}

// Run runs the selected benchmarks, and yields each result as soon as it is
// measured. If a benchmark fails, Run yields the error and stops.
func (c Config) Run(ctx context.Context) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		jobs, err := c.plan()
		if err != nil {
			yield(Result{}, err)
			return
		}
		c.Time = cmp.Or(c.Time, 600*time.Millisecond)
		if c.Dir == "" {
			if c.Dir, err = workload.Dir(); err != nil {
				yield(Result{}, err)
				return
			}
		}
		var data *workload.Data
		for k, j := range jobs {
			if c.Progress != nil {
				c.Progress(k, len(jobs))
			}
			if j.data != nil && (data == nil || data.Name != j.data.Name) {
				data = nil // free its memory before Make allocates more
				if data, err = j.data.Make(ctx, c.Dir, c.Seed); err == nil {
					err = verify(ctx, c, data)
				}
				if err != nil {
					yield(Result{}, err)
					return
				}
			}
			err := j.measure.run(ctx, c, data, func(comp comparison) error {
				r, err := comp.run(ctx, c.Time)
				if err == nil && !yield(r, nil) {
					err = errStopped
				}
				return err
			})
			if errors.Is(err, errStopped) {
				return
			}
			if err != nil {
				yield(Result{}, fmt.Errorf("bench: %v: %w", j, err))
				return
			}
		}
	}
}

var errStopped = errors.New("the benchmarks were canceled because the caller stopped reading their results")

// A job pairs a benchmark with the workload to run it on. data is nil if the benchmark needs no workload.
type job struct {
	measure measure
	data    *workload.Workload
}

func (j job) String() string {
	if j.data == nil {
		return j.measure.name
	}
	return j.data.Name + ": " + j.measure.name
}

// plan validates c and returns the selected benchmark jobs, grouped by workload.
func (c Config) plan() (jobs []job, err error) {
	if err := disk.CheckOutput(c.Dir); err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	known, _ := List()
	for _, name := range c.Workloads {
		if !slices.ContainsFunc(known, func(e Entry) bool { return e.Name == name }) {
			return nil, fmt.Errorf("bench: unknown workload %q; valid workloads are %s", name, joinNames(known))
		}
	}
	_, known = List()
	for _, name := range c.Measures {
		if !slices.ContainsFunc(known, func(e Entry) bool { return inGroup(e.Name, name) }) {
			return nil, fmt.Errorf("bench: unknown measure %q; valid measures are %s (see shardfeed bench --list)", name, joinNames(known))
		}
	}
	var wanted []measure
	possible := measures
	if c.Measures != nil {
		possible = slices.Concat(measures, largeMeasures)
	}
	if c.Peers != nil {
		possible = peerMeasures
		if err := c.Peers.prepare(); err != nil {
			return nil, err
		}
	}
	for _, m := range possible {
		if c.Measures == nil || slices.ContainsFunc(c.Measures, func(name string) bool { return inGroup(m.name, name) }) {
			wanted = append(wanted, m)
		}
	}
	for _, w := range workload.All() {
		if c.Workloads != nil && !slices.Contains(c.Workloads, w.Name) {
			continue
		}
		if c.Rows > 0 {
			w.Rows = min(w.Rows, c.Rows)
			w.Batch = min(w.Batch, max(1, w.Rows/16))
		}
		for _, m := range wanted {
			if m.workload == everyWorkload || m.workload == w.Name {
				jobs = append(jobs, job{m, &w})
			}
		}
	}
	for _, m := range wanted {
		if m.workload == noWorkload && (c.Workloads == nil || c.Measures != nil) {
			jobs = append(jobs, job{measure: m})
		}
	}
	if jobs == nil {
		return nil, errors.New("bench: none of the selected measures supports the selected workloads, " +
			"so there are no benchmarks to run; see shardfeed bench --list")
	}
	return jobs, nil
}

// inGroup reports whether name equals group or starts with group and a slash.
func inGroup(name, group string) bool { return name == group || strings.HasPrefix(name, group+"/") }

func joinNames(entries []Entry) string {
	var list []string
	for _, e := range entries {
		list = append(list, e.Name)
	}
	return strings.Join(list, ", ")
}
