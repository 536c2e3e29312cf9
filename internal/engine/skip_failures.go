package engine

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine/view"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// failureLog records the samples that cannot be read, and enforces the limit Options.SkipBad. It is safe for
// concurrent use.
//
// A sample is "bad" if it fails individually, as a corrupt image does. It counts once, however often it is read.
// A sample is "lost" if its whole shard is missing or corrupt. All rows of that shard count at once.
// Both count against the limit of their source, if that is higher than the pipeline's: see view.SkipBudget.
type failureLog struct {
	*openedDataset
	onLoss func() // called after a lost shard has been added, with mu held

	lost atomic.Pointer[view.LostFiles] // the shards lost so far; each new loss stores a new, immutable set

	mu         sync.RWMutex            // guards the fields below, and is held while lost changes
	badRows    int                     // the number of distinct bad rows so far
	badSamples map[int]error           // the error of each bad sample, by sample number
	spent      map[view.SkipBudget]int // the number of bad and lost rows
	// badOrigins contains the file and row of each bad sample of a stream. A stream's row gets a different sample
	// number in each pass over the files, but must count only once.
	badOrigins  map[string]bool
	shardErrors []shardFailure // kept only with Config.DropBad, which reports the cause of each dropped sample
}

// shardFailure describes a missing or corrupt shard.
type shardFailure struct {
	samples *view.LostFiles // the samples stored in the shard
	cause   error           // the error from reading the shard
}

// errLostSample stands in for the error of a lost sample, whose shard has already been counted.
var errLostSample = errors.New("cannot read the sample because its file is missing or corrupt")

func newFailureLog(data *openedDataset, onLoss func()) *failureLog {
	f := &failureLog{openedDataset: data, onLoss: onLoss, badSamples: map[int]error{}, badOrigins: map[string]bool{}}
	f.spent = map[view.SkipBudget]int{}
	f.lost.Store(data.reader.NewLostFiles())
	return f
}

// lostShards returns the set of shards found to be missing or corrupt so far. The returned pointer changes only when
// a shard is added.
func (f *failureLog) lostShards() *view.LostFiles { return f.lost.Load() }

// addBadSample records an unreadable sample. It returns an error if skipping the sample would exceed Options.SkipBad.
func (f *failureLog) addBadSample(bad *batch.SampleError) error {
	if errors.Is(bad, errLostSample) { // already counted with its shard
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, ok := f.badSamples[bad.Sample]; ok {
		return nil
	}
	origin := f.reader.Origin(bad.Sample) // "" unless the sample is from a stream
	if f.badOrigins[origin] {             // the row was counted in an earlier pass
		f.badSamples[bad.Sample] = bad.Err
		return nil
	}
	budget := f.reader.SampleBudget(bad.Sample, f.cfg.SkipBad)
	if budget.Limit <= 0 {
		return fault.Optionf("%w; no source's SkipBad covers this sample, so set Config.SkipBad to skip it", bad)
	}
	if f.spent[budget] >= budget.Limit {
		return fmt.Errorf("too many bad samples (the limit is %d): %w", budget.Limit, bad)
	}
	f.spent[budget]++
	f.badRows++
	f.badSamples[bad.Sample] = bad.Err
	if origin != "" {
		f.badOrigins[origin] = true
	}
	f.report(bad)
	return nil
}

// forgetStreamSamples forgets which sample numbers of streams are bad. The bad rows stay counted.
func (f *failureLog) forgetStreamSamples() {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.badSamples, func(sample int, _ error) bool { return f.reader.IsFromStream(sample) })
}

// report passes a newly skipped sample to a Skipped callback. The pipeline's callback takes precedence over the
// source's. If neither is set, report warns instead.
func (f *failureLog) report(bad *batch.SampleError) {
	skipped := f.cfg.Skipped
	if source := f.reader.SampleOptions(bad.Sample); skipped == nil && source != nil {
		skipped = source.Skipped
	}
	skipping.OrWarn(skipped, f.cfg.Warn)(bad)
}

// numBadRows returns the number of distinct bad rows so far.
func (f *failureLog) numBadRows() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.badRows
}

// maySkip reports whether the pipeline or one of its sources permits skipping rows.
func (d *openedDataset) maySkip() bool { return d.cfg.SkipBad > 0 || d.reader.AnyTableMaySkip() }

// addLostShard records a missing or corrupt shard and counts its rows toward Options.SkipBad. If the rows cannot be
// skipped, it returns an error with advice for the user.
func (f *failureLog) addLostShard(lost *storage.LostError) error {
	if f.hasBuckets() && !f.cfg.DropBad { // the rows of a whole shard can be dropped from buckets, but not replaced
		return errors.New(view.LostBucketFileMessage)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.lostShards()
	after := before.With(lost)
	if after == before { // another goroutine has already added this shard
		return nil
	}
	rows := lost.End - lost.First
	budget := f.reader.LostFileBudget(lost, f.cfg.SkipBad)
	needed := f.spent[budget] + after.Rows - before.Rows
	if needed > budget.Limit || budget.Limit <= 0 {
		outcome := "replace them with other rows"
		if f.cfg.DropBad {
			outcome = "drop them"
		}
		return fault.Optionf("a missing or corrupt file makes %d rows unreadable; restore the file, or set Options.SkipBad to %d or more to %s",
			rows, max(needed, 1), outcome)
	}
	f.spent[budget] = needed
	if f.cfg.DropBad {
		f.cfg.Warn(fmt.Sprintf("dropping the %d rows of a missing or corrupt shard: %v", rows, lost))
		samples := f.reader.NewLostFiles().With(lost) // those of this shard alone
		f.shardErrors = append(f.shardErrors, shardFailure{samples: samples, cause: lost})
	} else {
		f.cfg.Warn(fmt.Sprintf("skipping the %d rows of a missing or corrupt shard and using other rows instead: %v", rows, lost))
	}
	f.lost.Store(after) // must follow the warning, because other reads start replacing these rows immediately
	f.onLoss()
	return nil
}

// knownError returns the recorded error for the first of the given samples that has previously failed to load, or nil
// if none has.
func (f *failureLog) knownError(samples ...int) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, sample := range samples {
		if why, ok := f.badSamples[sample]; ok {
			return &batch.SampleError{Sample: sample, Err: why}
		}
	}
	return nil
}

// rootCause returns the underlying cause of sampleErr. If the sample's whole shard is missing or corrupt, it returns
// the shard's error.
func (f *failureLog) rootCause(sampleErr *batch.SampleError) error {
	isLost := errors.Is(sampleErr, errLostSample)
	if !isLost {
		return sampleErr.Err
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, shard := range f.shardErrors {
		if shard.samples.Has(sampleErr.Sample) {
			return shard.cause
		}
	}
	return sampleErr.Err
}
