package stream

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/shardfeed/shardfeed/internal/engine/endless"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// This file sets up the lanes of a stream. A lane is one of the stream's parallel readers. It reads its own group of
// files, and produces an endless sequence of rows, in chunks.

// Order holds the settings that determine which rows each of a stream's lanes (parallel readers) produces, and in what
// order. It is unrelated to sampler.Order.
type Order struct {
	Seed  uint64
	Lanes int
	// EarlierLanes lists the run's earlier numbers of lanes, oldest first. If a run went from 8 lanes to 4, it is [8].
	EarlierLanes []int
	Sequential   bool // keeps the files and rows in their stored order
	FullRows     bool // packs more documents together if that reduces padding: see fullrows.go
	// Files are the files to divide among the lanes, including any that have gone missing during the run.
	// Their names are relative to Folder, so that the order stays the same if the data moves.
	Files  []storage.StreamFile
	Folder string
}

func (o Order) equal(other Order) bool {
	sameLanes := o.Lanes == other.Lanes && slices.Equal(o.EarlierLanes, other.EarlierLanes)
	sameSettings := o.Seed == other.Seed && o.Sequential == other.Sequential && o.FullRows == other.FullRows
	sameFiles := o.Folder == other.Folder && slices.Equal(o.Files, other.Files)
	return sameLanes && sameSettings && sameFiles
}

// Buffering controls a stream's memory use and concurrency. It does not affect which rows are produced.
type Buffering struct {
	// RetainedRows is the number of rows that a lane keeps behind the highest row requested so far. Several batches are
	// read at the same time, so requests for these rows may still arrive.
	RetainedRows int
	// Workers limits the number of concurrent transform calls. The streams of a pipeline share it.
	Workers *semaphore.Weighted
	// MaxChunksInFlight is the maximum number of chunks that a lane produces concurrently.
	MaxChunksInFlight int
}

// laneSet holds a stream's lanes (parallel readers) and their shared state. It is replaced when the stream's Order
// changes.
type laneSet struct {
	Order
	lanes     []*lane
	buffering atomic.Pointer[Buffering]

	groupsMu      sync.Mutex
	groups        map[int][][]string // caches the results of groupFiles, by the number of lanes
	fileSizesOnce sync.Once
	fileSizes     map[string]int64  // the size of each file, by name
	imbalance     imbalanceDetector // row counts, for the warning about unevenly divided files

	// These fields describe the last resume: see resume.go.
	hasChanged         atomic.Bool                 // whether the stream (its transform or a file, say) changed during the run
	loadedAllBookmarks atomic.Bool                 // whether the loaded state has the current read positions of all ranks
	check              atomic.Pointer[changeCheck] // the unfinished check for such a change, or nil
	checkMu            sync.Mutex                  // held while starting, replacing or applying that check
}

// ConfigureLanes creates the stream's lanes (parallel readers) for order and applies the buffering limits. If order is
// unchanged, the existing lanes are kept, along with their buffered rows and read positions.
func (s *Stream) ConfigureLanes(order Order, buffering Buffering) {
	old := s.laneSet.Load()
	if old != nil && old.equal(order) {
		old.buffering.Store(&buffering)
		return
	}
	set := &laneSet{Order: order, groups: map[int][][]string{}}
	set.buffering.Store(&buffering)
	for number := range order.Lanes {
		set.lanes = append(set.lanes, &lane{stream: s, set: set, number: number, updated: make(chan struct{})})
	}
	if old = s.laneSet.Swap(set); old != nil {
		for _, l := range old.lanes {
			l.retire()
		}
	}
}

// Retry clears the stream's read errors, so that the next request for a row tries again.
func (s *Stream) Retry() {
	set := s.laneSet.Load()
	for _, l := range set.lanes {
		l.clearError()
	}
	set.resetFailedChangeCheck() // set.check may have failed too
}

// locateSample returns the lane (parallel reader) that produces sample, and the sample's row number in that lane. A
// sample index is lane*endless.LaneRows + row.
func (s *Stream) locateSample(sample int) (*lane, int, error) {
	lanes := s.laneSet.Load().lanes
	number := sample / endless.LaneRows
	if number >= len(lanes) {
		return nil, 0, fmt.Errorf("pipeline: sample index %d is out of range for stream %s; "+
			"use only sample indexes that this pipeline produced", sample, s.name)
	}
	return lanes[number], sample % endless.LaneRows, nil
}
