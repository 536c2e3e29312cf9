package formattest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// caseRunner holds the state that the subtests of one Case share.
type caseRunner struct {
	Case
	format  *format.Format
	path    string          // the path of the temporary copy of the dataset
	columns []format.Column // the reference rows, as verified by testValues
}

// open returns the parts of the dataset. It fails the test if the detected format is not d.format.
func (d *caseRunner) open(t *testing.T) []format.Part {
	t.Helper()
	f, parts, err := open(t.Context(), note.Discard, d.path, d.Options)
	if err != nil {
		t.Fatal(err)
	}
	if f != d.format {
		t.Fatalf("the files were detected as format %s (suffixes %q); use different suffixes, or reorder all.Formats",
			f.Name, f.Suffixes)
	}
	return parts
}

func (d *caseRunner) testValues(t *testing.T) {
	d.open(t)
	columns, messages, err := read(t.Context(), d.path, d.Options)
	switch {
	case err != nil:
	case len(columns) == 0 || columns[0].Rows == 0:
		err = errors.New("the test case has no rows")
	case d.recorded != nil:
		err = d.recorded.compare(d.format, columns)
	default:
		err = d.compare(render(columns), messages)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.columns = columns
}

// testOrder checks that the parts return the same rows when they are read in reverse, concurrently and in order.
func (d *caseRunner) testOrder(t *testing.T) {
	parts := d.open(t)
	first := make([][]format.Column, len(parts))
	for i := range slices.Backward(parts) {
		var err error
		if first[i], err = parttest.ReadAll(parts[i : i+1]); err != nil {
			t.Fatal(err)
		}
	}
	var group sync.WaitGroup
	for k := range 2 * len(parts) {
		group.Go(func() {
			i := k / 2
			again, err := parttest.ReadAll(parts[i : i+1])
			if err != nil || !slices.EqualFunc(again, first[i], parttest.Equal) {
				t.Errorf("reading part %s again failed or returned different rows (error: %v)", parts[i].Name, err)
			}
		})
	}
	group.Wait()
	columns, err := parttest.ReadAll(parts)
	if err != nil || !slices.EqualFunc(columns, d.columns, parttest.Equal) {
		t.Errorf("reading the parts in a different order failed or changed their rows (error: %v)", err)
	}
}

func (d *caseRunner) testStop(t *testing.T) {
	errWrite := errors.New("refused")
	canceledCtx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, p := range d.open(t) {
		if columns, _ := parttest.ReadAll([]format.Part{p}); len(columns) == 0 {
			continue // an empty part never calls write
		}
		if err := p.Read(t.Context(), note.Discard, func([]format.Column) error { return errWrite }); !errors.Is(err, errWrite) {
			t.Errorf("part %s returned %v, want the error from the write callback", p.Name, err)
		}
		if err := p.Read(canceledCtx, note.Discard, func([]format.Column) error { return nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("part %s returned %v after its context was canceled, want ctx.Err()", p.Name, err)
		}
	}
}

func (d *caseRunner) testWanted(t *testing.T) {
	parttest.CheckWanted(t, d.columns, func(wanted format.Wanted) ([]format.Part, error) {
		opts := d.Options
		opts.Wanted = wanted
		_, parts, err := open(t.Context(), note.Discard, d.path, opts)
		return parts, err
	})
}

// numCorruptCopies is the number of corrupted copies of a dataset that testCorruption reads.
const numCorruptCopies = 40

// testCorruption truncates the files or flips bits in them, and checks that reading returns either well-formed rows
// or an error that names the file.
func (d *caseRunner) testCorruption(t *testing.T) {
	path := d.write(t)
	files, err := source.List(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(f source.File) bool { return f.Size == 0 })
	for i := range numCorruptCopies {
		name := files[i/2%len(files)].Name
		whole := parttest.Content(t, name)
		at, truncate := len(whole)*i/numCorruptCopies, i%2 == 0
		content := []byte(whole)
		if truncate {
			content = content[:at]
		} else {
			content[at] ^= 1 << (i % 8)
		}
		parttest.Write(t, "", name, string(content))
		columns, _, err := read(t.Context(), path, d.Options)
		parttest.Write(t, "", name, whole)
		switch {
		case errors.Is(err, all.ErrUnknown):
		case errors.Is(err, parttest.ErrContract):
			t.Errorf("%s, corrupted at byte %d: %v", name, at, err)
		case err != nil && !strings.Contains(err.Error(), path):
			t.Errorf("%s, corrupted at byte %d: the error does not include the file name: %v", name, at, err)
		case err == nil && truncate && len(files) == 1 && !isRowPrefix(columns, d.columns):
			t.Errorf("reading %s, truncated at byte %d, returned %.300q without an error", name, at, render(columns))
		}
	}
}

// isRowPrefix reports whether the rows read from a truncated file match the first rows of the whole file. It ignores
// the last row, and columns whose name or type changed, because not every format can detect an incomplete last row.
func isRowPrefix(truncated, whole []format.Column) bool {
	for i, c := range truncated[:min(len(truncated), len(whole))] {
		if c.Name != whole[i].Name || c.String() != whole[i].String() {
			continue
		}
		for row := range c.Rows - 1 {
			if row >= whole[i].Rows || renderRow(c, row) != renderRow(whole[i], row) {
				return false
			}
		}
	}
	return true
}

// Fuzz reads arbitrary file contents in the target format, and checks that the result is either well-formed columns
// or an error that names the file. The files in seeds that have the format's extensions form the seed corpus.
func Fuzz(f *testing.F, target *format.Format, seeds ...Case) {
	if testing.Short() {
		f.Skip("skipping a slow single-goroutine test in short mode")
	}
	for _, c := range seeds {
		files, err := source.List(f.Context(), c.write(f))
		if err != nil {
			f.Fatal(err)
		}
		for _, file := range files {
			if (len(files) == 1 || target.HasSuffix(file.Name)) && file.Size < 1<<16 {
				f.Add([]byte(parttest.Content(f, file.Name)))
			}
		}
	}
	dir := f.TempDir()
	name := slashpath.Join(dir, "file"+target.Suffixes[0])
	f.Fuzz(func(t *testing.T, content []byte) {
		parttest.Write(t, "", name, string(content))
		_, err := parttest.Read(target, name, format.Options{})
		if errors.Is(err, parttest.ErrContract) {
			t.Error(err)
		} else if err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not include the file name: %v", err)
		}
	})
}
