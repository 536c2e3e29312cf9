package groups

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// store keeps a packing plan in a cache directory, or in memory if the cache cannot be written. A plan
// consists of windows (ranges of documents). Each window has groups (packed rows or buckets), and each group
// is a list of pieces of documents.
//
// The directory has one file for each window (see windowfile.go). It also has about.json with the counts: the
// numbers of groups and tokens in each window.
type store struct {
	dir     string // the cache directory; "" with Config.InMemory
	source  string // the dataset that the plan belongs to
	opts    storage.Options
	account *cachedir.Account // tracks the files against the cache size limit; nil with Config.InMemory
	// readers has the reader of each window: an open file or the data in memory. If a reader is nil, load tries to
	// open the window's file.
	readers []atomic.Pointer[io.ReaderAt]
}

// openFiles counts the files that all stores of the process keep open. Once it reaches maxOpen, load opens and
// closes any other file on each call.
var openFiles atomic.Int64

// maxOpen leaves most descriptors to the rest of the program.
var maxOpen = int64(min(4096, disk.MaxOpen()/8))

// openStore opens the cache for the packing plan described by cfg. numWindows is the number of document ranges that
// are packed and cached separately.
func openStore(cfg Config, numWindows int) (*store, error) {
	if cfg.InMemory {
		return &store{readers: make([]atomic.Pointer[io.ReaderAt], numWindows)}, nil
	}
	root, err := cachedir.Root(cfg.Options.Cache)
	if err != nil {
		return nil, err
	}
	key := sha256.Sum256(fmt.Appendln(nil, cachedir.Version, cfg.Strategy, cfg.Size, cfg.Version, cfg.Shards))
	s := &store{
		dir:     slashpath.Join(root, fmt.Sprintf("groups-%.8x", key[:])),
		source:  cachedir.Absolute(cfg.Name),
		opts:    cfg.Options,
		readers: make([]atomic.Pointer[io.ReaderAt], numWindows),
	}
	s.account, err = cachedir.OpenAccount(s.dir, cfg.Options.CacheSize)
	return s, err
}

func (s *store) inMemory() bool     { return s.dir == "" }
func (s *store) countsFile() string { return slashpath.Join(s.dir, "about.json") }

func (s *store) file(window int) string {
	return slashpath.Join(s.dir, fmt.Sprintf("window-%d", window))
}

// create creates the cache directory, and records which dataset it belongs to.
func (s *store) create() error { return cachedir.Record(s.dir, s.source, "", nil) }

// buildLock returns the inter-process lock that lets only one process per machine build the packing plan. If
// acquiring the lock blocks, onWait is called with the reason.
func (s *store) buildLock(onWait func(why string)) cachedir.Lock {
	return cachedir.Lock{
		Dir:          slashpath.Join(s.dir, cachedir.BuildLock),
		CreateParent: s.create,
		Waiting:      onWait,
		Warn:         s.opts.Warn,
		Timeout:      s.opts.Timeout,
	}
}

// loadCounts reads the cached row and token counts into dst. It returns an error if they are missing or corrupt.
func (s *store) loadCounts(dst *Counts) error {
	var c Counts
	if err := cachedir.ReadJSON(s.countsFile(), &c); err != nil {
		return err
	}
	if len(c.Groups) != len(s.readers) {
		return cachedir.ErrDamaged
	}
	cachedir.Touch(s.dir) // mark the cache entry as recently used
	*dst = c
	return nil
}

func (s *store) saveCounts(c Counts) {
	if s.create() == nil {
		_ = cachedir.WriteJSON(s.countsFile(), c) // on failure, the next process computes the counts again
	}
}

// save caches g, the packing result for the given window (range of documents). It keeps the result in memory if the
// disk cache is disabled or cannot be written.
func (s *store) save(window int, g grouping) {
	data := g.encode()
	if !s.inMemory() && s.writeFile(window, data) {
		s.setReader(window, nil) // the next load opens the new file
		return
	}
	s.setReader(window, new(io.ReaderAt(bytes.NewReader(data))))
}

// writeFile writes data to the cache file for the given window (range of documents), and reports whether it succeeded.
func (s *store) writeFile(window int, data []byte) bool {
	name, size := s.file(window), int64(len(data))
	// Reserve cache space. The file is written even if it exceeds the limit, at the expense of other cached data.
	s.account.ForceReserve(cachedir.Claim{Dir: name, Bytes: size})
	const pinned = false // the store does not pin its files against eviction
	if s.create() != nil || cachedir.WriteFile(name, data) != nil {
		s.account.Settle(name, 0, pinned) // cancel the reservation
		return false
	}
	s.account.Settle(name, size, pinned) // replace the reservation with the bytes written
	return true
}

// load reads the list of document pieces in one packed row or batch from the cache. window selects the cache file, and
// group is the index within that file. load returns nil if the entry is missing or corrupt.
func (s *store) load(window, group int) []piece {
	if r := s.readers[window].Load(); r != nil {
		return decodeGroup(*r, group)
	}
	if s.inMemory() {
		return nil
	}
	f, err := os.Open(s.file(window))
	if err != nil {
		return nil
	}
	// Keep the file open for later calls, unless too many are open or another goroutine was faster.
	if openFiles.Load() < maxOpen && s.readers[window].CompareAndSwap(nil, new(io.ReaderAt(f))) {
		openFiles.Add(1)
	} else {
		defer f.Close()
	}
	return decodeGroup(f, group)
}

// setReader sets the reader for the i-th cache file to r, which may be nil. It closes the previous reader if that was
// an open file.
func (s *store) setReader(i int, r *io.ReaderAt) {
	if old := s.readers[i].Swap(r); old != nil {
		if f, ok := (*old).(*os.File); ok {
			f.Close()
			openFiles.Add(-1)
		}
	}
}

func (s *store) close() {
	for window := range s.readers {
		s.setReader(window, nil)
	}
	if !s.inMemory() {
		s.account.Close()
	}
}
