package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/bench/workload"
	"github.com/shardfeed/shardfeed/internal/files/disk"
)

// Config selects what to measure. The zero Config measures everything except
// large sizes, separate processes and other systems.
type Config struct {
	// Workloads and Measures are names from List. nil means all but the
	// measures that List marks "only if named". The name scale selects all
	// measures that start with scale/. If Workloads is set, measures without a
	// workload run only if Measures names them.
	Workloads, Measures []string
	// Time is about how long each comparison takes. 0 means 600 ms.
	Time time.Duration
	// Seed is the seed of the data and of the sample order.
	Seed uint64
	// Dir is the directory for the data. "" means workload.Dir.
	Dir string
	// Rows limits the number of samples in a workload, and makes batches
	// smaller. 0 means no limit.
	Rows int
	// Long adds larger sizes to the measures that have several. They take
	// minutes.
	Long bool
	// Program is a command that calls Rank, to run ranks as processes. If it is
	// nil, measurements with processes are left out.
	Program []string
	// Peers selects other systems as baselines. nil means none.
	Peers *Peers
	// Order is the order of the measures remote/ and soak. "" means streaming:auto.
	Order string
	// Soak has the options of the measure soak.
	Soak Soak
	// Growth has the options of the measure growth.
	Growth Growth
	// Progress is called before each measure on each workload. nil means no
	// progress reports.
	Progress func(done, total int)
}

type measure struct {
	name, about string
	on          string // a workload, everyWorkload or noWorkload
	run         measureFunc
}

// measureFunc prepares comparisons, passes each to compare, and cleans up. If
// compare fails, it returns that error.
type measureFunc func(ctx context.Context, c Config, d *workload.Data, compare func(comparison) error) error

const (
	everyWorkload = "all"
	noWorkload    = ""
)

var measures = []measure{
	{"load/gather", "copying rows from the shards to page-locked memory in one thread, beside memcpy of the same bytes", everyWorkload, measureLoad("load/gather", fromShards)},
	{"load/loader", "the same, with the loader's workers", everyWorkload, measureLoad("load/loader", fromLoader)},
	{"load/device", "the same, and copying the batches to a simulated device", everyWorkload, measureLoad("load/device", fromDevice)},
	{"wait", "the share of time that a device waits for data, if its steps are slower than loading", everyWorkload, onChain(measureWait)},
	{"start/open", "the time to open the shards and get the first batch", everyWorkload, measureOpen},
	{"start/launch", "the same for two processes, including the launcher", "mnist", measureLaunch},
	{"ddp", "training an MLP (784-512-10) on 1 and 2 ranks, beside the same steps on one fixed batch", "mnist", measureDDP},
	{"loop", "the loader's own cost for a batch, with a fetch that does nothing", noWorkload, measureLoop},
	{"order/epoch", "the time until the first sample of a new epoch, among a million", noWorkload, measureEpoch},
	{"order/index", "the time to compute each sample's index, over whole epochs", noWorkload, measureIndex},
	{"allreduce", "an all-reduce of float32 on two ranks, as goroutines and as processes, beside memcpy", noWorkload, measureAllReduce},
	{"scale/order", "order/epoch and order/index, for a thousand to a billion samples", noWorkload, measureScaleOrder},
	{"scale/shards", "opening and gathering the same rows, in one file or in many", "mnist", measureScaleShards},
	{"scale/ranks", "loading and all-reduce on 1 to 16 ranks", "mnist", measureScaleRanks},
	{"scale/cold", "an epoch of data that is not in memory, beside reading the files in order", "image", measureScaleCold},
}

// largeMeasures run only if Config.Measures names them.
var largeMeasures = []measure{
	{"shares", "the share of 1,024 indexed shards of 2 MB that one of 6 to 256 machines downloads (only if named)", noWorkload, measureShares},
	{"many-shards", "the first batch of one rank of 1,000, from 100,000 indexed shards with 10 billion rows (only if named)", noWorkload, measureManyShards},
	{"remote/start", "what one of 8 ranks downloads before its first batch of 256, from 1,024 shards of 128 MiB (only if named)", noWorkload, measureRemoteStart},
	{"remote/epoch", "what one machine downloads in an epoch with that batch, from 1,024 shards of 2 MiB (only if named)", noWorkload, measureRemoteEpoch},
	{"remote/sources", "first batch, idle cores and downloads of 8 processes that mix 100 sources (only if named)", noWorkload, measureRemoteSources},
	{"soak", "memory, descriptors and cache in 30 minutes of training with validation, forks and kills; needs the Python package (only if named)", noWorkload, measureSoak},
	{"growth", "what ten times the rows, columns, keys or files cost in JSON lines, CSV and Parquet; needs python3 with pyarrow (only if named)", noWorkload, measureGrowth},
}

// Entry describes a workload, a measure or another system. It is a line of a list, and not an entry of
// the cache.
type Entry struct{ Name, About string }

// List returns the workloads and the measures.
func List() (workloads, kinds []Entry) {
	for _, w := range workload.All() {
		workloads = append(workloads, Entry{w.Name, w.About})
	}
	for _, m := range slices.Concat(measures, largeMeasures) {
		kinds = append(kinds, Entry{m.name, m.about})
	}
	return workloads, kinds
}

// Validate returns an error if a name is unknown, if nothing is selected, or if
// Peers is set and the other systems are not installed.
func (c Config) Validate() error {
	_, err := c.plan()
	return err
}

// Run yields each result as soon as it is measured. If something fails, the
// error comes last.
func (c Config) Run(ctx context.Context) iter.Seq2[Result, error] {
	return func(yield func(Result, error) bool) {
		work, err := c.plan()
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
		for k, j := range work {
			if c.Progress != nil {
				c.Progress(k, len(work))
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
			var all growths
			err := j.measure.run(ctx, c, data, func(one comparison) error {
				r, err := one.run(ctx, c.Time)
				if err == nil && !yield(r, nil) {
					err = errStopped
				}
				all.add(one, r)
				return err
			})
			for _, growth := range all.results() {
				if err == nil && !yield(growth, nil) {
					err = errStopped
				}
			}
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

var errStopped = errors.New("the loop over the results was stopped")

// job is a measure on a workload. data is nil if the measure needs no workload.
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

// plan returns the selected jobs, grouped by workload.
func (c Config) plan() (work []job, err error) {
	if err := disk.CheckOutput(c.Dir); err != nil {
		return nil, fmt.Errorf("bench: %w", err)
	}
	known, _ := List()
	for _, name := range c.Workloads {
		if !slices.ContainsFunc(known, func(e Entry) bool { return e.Name == name }) {
			return nil, fmt.Errorf("bench: no workload is called %q: there are %s", name, names(known))
		}
	}
	_, known = List()
	for _, name := range c.Measures {
		if !slices.ContainsFunc(known, func(e Entry) bool { return inGroup(e.Name, name) }) {
			return nil, fmt.Errorf("bench: no measure is called %q: there are %s", name, names(known))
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
			if m.on == everyWorkload || m.on == w.Name {
				work = append(work, job{m, &w})
			}
		}
	}
	for _, m := range wanted {
		if m.on == noWorkload && (c.Workloads == nil || c.Measures != nil) {
			work = append(work, job{measure: m})
		}
	}
	if work == nil {
		return nil, errors.New("bench: nothing to measure: the selected measures do not support the selected workloads: see shardfeed bench --list")
	}
	return work, nil
}

// inGroup reports whether name equals group or starts with group and a slash.
func inGroup(name, group string) bool { return name == group || strings.HasPrefix(name, group+"/") }

func names(entries []Entry) string {
	var list []string
	for _, e := range entries {
		list = append(list, e.Name)
	}
	return strings.Join(list, ", ")
}
