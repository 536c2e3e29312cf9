package groups

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards"
)

// store keeps a packing plan in a cache directory, or in memory if the cache cannot be written. A plan
// consists of windows (ranges of documents). Each window has groups (packed rows or buckets), and each group
// is a list of pieces of documents.
//
// about.json has the counts. The file of a window begins with a header for each group: the offset of
// its pieces in the file (uint64), their number (uint32) and their CRC-32C (uint32). The pieces follow,
// each a document and an offset (both uint32). Numbers are little-endian.
type store struct {
	dir     string // the cache directory; "" with Config.InMemory
	source  string // the dataset that the plan belongs to
	opts    shards.Options
	account *cachedir.Account // tracks the files against the cache size limit; nil with Config.InMemory
	// windows has the reader of each window: an open file or the data in memory. If it is nil, load tries to open
	// the window's file.
	windows []atomic.Pointer[io.ReaderAt]
}

const (
	headerBytes, pieceBytes = 16, 8
	// MaxSize is the largest Config.Size.
	MaxSize = 1 << 24
)

// openFiles counts the files that all stores of the process keep open. Beyond maxOpen, a file is
// opened for each group.
var openFiles atomic.Int64

// maxOpen leaves most descriptors to the rest of the program.
var maxOpen = int64(min(4096, disk.MaxOpen()/8))

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// openStore returns the store for a plan with the given number of windows.
func openStore(cfg Config, windows int) (*store, error) {
	if cfg.InMemory {
		return &store{windows: make([]atomic.Pointer[io.ReaderAt], windows)}, nil
	}
	root, err := cachedir.Root(cfg.Options.Cache)
	if err != nil {
		return nil, err
	}
	key := sha256.Sum256(fmt.Appendln(nil, cachedir.Version, cfg.Strategy, cfg.Size, cfg.Version, cfg.Shards))
	s := &store{
		dir:     filepath.Join(root, fmt.Sprintf("groups-%.8x", key[:])),
		source:  cachedir.Absolute(cfg.Name),
		opts:    cfg.Options,
		windows: make([]atomic.Pointer[io.ReaderAt], windows),
	}
	s.account, err = cachedir.OpenAccount(s.dir, cfg.Options.CacheSize)
	return s, err
}

// Checksum returns a hash of the counts.
func (c Counts) Checksum() uint32 {
	return crc32.Checksum(fmt.Append(nil, c.Groups, c.Tokens), castagnoli)
}

func (s *store) inMemory() bool    { return s.dir == "" }
func (s *store) aboutFile() string { return filepath.Join(s.dir, "about.json") }
func (s *store) file(i int) string { return filepath.Join(s.dir, fmt.Sprintf("window-%d", i)) }

// create creates the cache directory, and records which dataset it belongs to.
func (s *store) create() error { return cachedir.Record(s.dir, s.source, "", nil) }

// lock returns the lock that lets only one process on a machine compute the counts.
func (s *store) lock(waiting func(why string)) cachedir.Lock {
	return cachedir.Lock{
		Dir:          filepath.Join(s.dir, cachedir.BuildLock),
		CreateParent: s.create,
		Waiting:      waiting,
		Warn:         s.opts.Warn,
		Timeout:      s.opts.Timeout,
	}
}

// loadCounts reads the counts from the cache. It returns an error if they are missing or corrupt.
func (s *store) loadCounts(to *Counts) error {
	var c Counts
	if err := cachedir.ReadJSON(s.aboutFile(), &c); err != nil {
		return err
	}
	if len(c.Groups) != len(s.windows) {
		return cachedir.ErrDamaged
	}
	cachedir.Touch(s.dir) // mark the cache entry as recently used
	*to = c
	return nil
}

func (s *store) saveCounts(c Counts) {
	if s.create() == nil {
		_ = cachedir.WriteJSON(s.aboutFile(), c) // on failure, the next process computes the counts again
	}
}

// save stores the groups of a window.
func (s *store) save(i int, g grouping) {
	data := g.encode()
	if s.inMemory() {
		s.replace(i, new(io.ReaderAt(bytes.NewReader(data))))
		return
	}
	size := int64(len(data))
	// Reserve cache space. The file is written even if it exceeds the limit, at the expense of other cached data.
	s.account.Take(cachedir.Claim{Dir: s.file(i), Bytes: size})
	isWritten := s.create() == nil && cachedir.WriteFile(s.file(i), data) == nil
	if !isWritten { // cancel the reservation, and keep the data in memory
		s.account.Settle(s.file(i), 0, false)
		s.replace(i, new(io.ReaderAt(bytes.NewReader(data))))
		return
	}
	s.account.Settle(s.file(i), size, false) // replace the reservation with the bytes written
	s.replace(i, nil)                        // the next load opens the new file
}

// load returns the pieces of group k in window i, or nil if they are missing or corrupt.
func (s *store) load(i, k int) []piece {
	if r := s.windows[i].Load(); r != nil {
		return decode(*r, k)
	}
	if s.inMemory() {
		return nil
	}
	f, err := os.Open(s.file(i))
	if err != nil {
		return nil
	}
	// Keep the file open for later calls, unless too many are open or another goroutine was faster.
	if openFiles.Load() < maxOpen && s.windows[i].CompareAndSwap(nil, new(io.ReaderAt(f))) {
		openFiles.Add(1)
	} else {
		defer f.Close()
	}
	return decode(f, k)
}

// replace sets the reader of window i, which may be nil, and closes the previous one.
func (s *store) replace(i int, r *io.ReaderAt) {
	if old := s.windows[i].Swap(r); old != nil {
		if f, ok := (*old).(*os.File); ok {
			f.Close()
			openFiles.Add(-1)
		}
	}
}

func (s *store) close() {
	for i := range s.windows {
		s.replace(i, nil)
	}
	if !s.inMemory() {
		s.account.Close()
	}
}

// encode returns the contents of a window's file, in the format described at [store].
func (g grouping) encode() []byte {
	// The capacity is the final size, so appending never moves the data, and header stays valid.
	data := make([]byte, headerBytes*len(g.ends), headerBytes*len(g.ends)+pieceBytes*len(g.pieces))
	le := binary.LittleEndian
	first := 0
	for k, end := range g.ends {
		header := data[headerBytes*k:]
		at := len(data)
		for _, p := range g.pieces[first:end] {
			data = le.AppendUint32(le.AppendUint32(data, p.document), p.offset)
		}
		le.PutUint64(header, uint64(at))
		le.PutUint32(header[8:], uint32(end-first))
		// The group's number seeds the checksum, so that another group's data does not pass.
		le.PutUint32(header[12:], crc32.Update(uint32(k), castagnoli, data[at:]))
		first = end
	}
	return data
}

// decode reads group k from the output of encode. It returns nil if the data is corrupt.
func decode(r io.ReaderAt, k int) []piece {
	le := binary.LittleEndian
	header := make([]byte, headerBytes)
	_, err := r.ReadAt(header, int64(headerBytes*k))
	offset := le.Uint64(header)
	n := le.Uint32(header[8:])
	checksum := le.Uint32(header[12:])
	if err != nil || n == 0 || n > MaxSize {
		return nil
	}
	data := make([]byte, pieceBytes*n)
	if _, err := r.ReadAt(data, int64(offset)); err != nil {
		return nil
	}
	if crc32.Update(uint32(k), castagnoli, data) != checksum {
		return nil
	}
	pieces := make([]piece, n)
	for i := range pieces {
		pieces[i] = piece{le.Uint32(data[pieceBytes*i:]), le.Uint32(data[pieceBytes*i+4:])}
	}
	return pieces
}
