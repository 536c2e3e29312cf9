package format

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/shardfeed/shardfeed/internal/base/share"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// A parsed footer takes several KiB for each column, which can be far more than the file. So only the most recently
// opened files keep their footers, and the others parse theirs again when they are read.

// footerBudget is the memory in bytes for the footers of all files that are open, but not being read.
const footerBudget = 16 << 20

// A FooterParser opens one file of a format with Footers. It returns the parts, and an estimate of the bytes that their
// Read and Declared functions retain, or 0 to keep them. It may be called again for the same file, and its parts have no
// other functions.
type FooterParser func(ctx context.Context, notes note.Sink, in *File, set *Set) (parts []Part, size int, err error)

// An openedFile reads the parts of a file whose footer may be dropped at any time.
type openedFile struct {
	parse  FooterParser
	in     *File
	set    *Set
	rows   []int                  // the row count of each part
	recent atomic.Pointer[[]Part] // the parts from opening the file; nil once the footer was dropped

	mu       sync.Mutex
	reparsed []Part // the parts from parsing the footer again; nil if the file is not being read
	unread   int    // the number of reads after which reparsed is dropped
}

// These share the schemas of files with footers, before and after partition columns and options are applied.
var fileColumns, finalColumns share.Last[[]Column]

// Open calls parse, and returns parts that don't retain the footer. Pass it to [EachFile].
func (parse FooterParser) Open(ctx context.Context, notes note.Sink, in *File, set *Set) ([]Part, error) {
	parsed, size, err := parse(ctx, notes, in, set)
	if err != nil || len(parsed) == 0 {
		return nil, err
	}
	f, columns := &openedFile{parse: parse, in: in, set: set}, fileColumns.Share(slices.Clip(parsed[0].Columns))
	f.recent.Store(&parsed)
	if size > 0 {
		recentFiles.add(f, size)
	}
	ctx = context.WithoutCancel(ctx)
	declared := func() ([]coltype.Type, error) {
		parsed, err := f.parts(ctx, 0)
		if err != nil {
			return nil, err
		}
		return parsed[0].Declared()
	}
	parts := slices.Clone(parsed)
	for i := range parts {
		p := &parts[i]
		f.rows = append(f.rows, p.Rows)
		p.Columns, p.Declared, parsed[i].Columns = columns, declared, nil
		p.Read = func(ctx context.Context, notes note.Sink, write func([]Column) error) error {
			parsed, err := f.parts(ctx, 1)
			if err != nil {
				return err
			}
			return parsed[i].Read(ctx, notes, write)
		}
	}
	return parts, nil
}

// parts returns the parts that retain the footer, of which the caller is going to read numReads. A footer that has to
// be parsed again is kept for one read of each part, so that a file with many row groups is not parsed for each of them.
func (f *openedFile) parts(ctx context.Context, numReads int) ([]Part, error) {
	if parts := f.recent.Load(); parts != nil {
		return *parts, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reparsed == nil {
		parts, _, err := f.parse(source.WithPeeking(ctx), note.Discard, f.in, f.set) // Open has issued the warnings
		if err != nil {
			return nil, err
		}
		if !slices.EqualFunc(parts, f.rows, func(p Part, rows int) bool { return p.Rows == rows }) {
			return nil, f.in.Err(errors.New("the file was changed after it was opened; open the dataset again"))
		}
		for i := range parts {
			parts[i].Columns = nil
		}
		f.reparsed, f.unread = parts, len(parts)
	}
	parts := f.reparsed
	if f.unread -= numReads; f.unread == 0 {
		f.reparsed = nil
	}
	return parts, nil
}

// recentFiles lists the files of all datasets that still have the footer from being opened.
var recentFiles fileQueue

// A fileQueue holds files in the order in which they were opened, and the total size of their footers.
type fileQueue struct {
	mu    sync.Mutex
	files []queuedFile
	size  int
}

type queuedFile struct {
	file weak.Pointer[openedFile] // weak, so that the footers of a closed dataset are freed
	size int
}

// add appends f, whose footer takes size bytes, and drops the footers of the oldest other files while the total exceeds
// footerBudget.
func (q *fileQueue) add(f *openedFile, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.files, q.size = append(q.files, queuedFile{weak.Make(f), size}), q.size+size
	for ; q.size > footerBudget && len(q.files) > 1; q.files = q.files[1:] {
		q.size -= q.files[0].size
		if oldest := q.files[0].file.Value(); oldest != nil {
			oldest.recent.Store(nil)
		}
	}
}
