package formattest

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/format/internal/parttest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// dataSet is a Case while Run tests it.
type dataSet struct {
	Case
	format  *format.Format
	path    string          // of its copy
	columns []format.Column // that testValues has found right
}

// open returns the parts of the data set.
func (d *dataSet) open(t *testing.T) []format.Part {
	t.Helper()
	f, parts, err := open(t.Context(), d.path, d.Options)
	if err != nil {
		t.Fatal(err)
	}
	if f != d.format {
		t.Fatalf("the files were detected as format %s (suffixes %q); use different suffixes, or reorder all.Formats",
			f.Name, f.Suffixes)
	}
	return parts
}

func (d *dataSet) testValues(t *testing.T) {
	d.open(t)
	columns, said, err := read(t.Context(), d.path, d.Options)
	switch {
	case err != nil:
	case len(columns) == 0 || columns[0].Rows == 0:
		err = errors.New("the test case has no rows")
	case d.recorded != nil:
		err = d.recorded.compare(d.format, columns)
	default:
		err = d.compare(render(columns), said)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.columns = columns
}

// testOrder reads the parts from last to first, then all at the same time, and then in order.
func (d *dataSet) testOrder(t *testing.T) {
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

func (d *dataSet) testStop(t *testing.T) {
	refused := errors.New("refused")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, p := range d.open(t) {
		if columns, _ := parttest.ReadAll([]format.Part{p}); len(columns) == 0 {
			continue // it has no rows to refuse
		}
		if err := p.Read(t.Context(), func([]format.Column) error { return refused }); !errors.Is(err, refused) {
			t.Errorf("part %s returned %v, want the error from the write callback", p.Name, err)
		}
		if err := p.Read(ended, func([]format.Column) error { return nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("part %s returned %v after its context was canceled, want ctx.Err()", p.Name, err)
		}
	}
}

func (d *dataSet) testWanted(t *testing.T) {
	parttest.CheckWanted(t, d.columns, func(wanted format.Wanted) ([]format.Part, error) {
		opts := d.Options
		opts.Wanted = wanted
		_, parts, err := open(t.Context(), d.path, opts)
		return parts, err
	})
}

// damages is how many damaged copies of a data set are read.
const damages = 40

// testDamage truncates the files, and flips their bits.
func (d *dataSet) testDamage(t *testing.T) {
	path := d.write(t)
	files, err := source.List(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(f source.File) bool { return f.Size == 0 })
	for i := range damages {
		name := files[i/2%len(files)].Name
		whole := parttest.Content(t, name)
		at, truncate := len(whole)*i/damages, i%2 == 0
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
		case err == nil && truncate && len(files) == 1 && !beginsAlike(columns, d.columns):
			t.Errorf("reading %s, truncated at byte %d, returned %.300q without an error", name, at, render(columns))
		}
	}
}

// beginsAlike reports whether the columns of a truncated file have the first rows of the whole one. Not
// all formats can notice that the last row is incomplete, which may also change names and types.
func beginsAlike(truncated, whole []format.Column) bool {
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

// Fuzz reads files with any content as the format. That must give columns that fit together, or an error
// that names the file. The seeds are the files of some cases that have the format's extensions.
func Fuzz(f *testing.F, of *format.Format, seeds ...Case) {
	if testing.Short() {
		f.Skip("skipping a slow single-goroutine test in short mode")
	}
	for _, c := range seeds {
		files, err := source.List(f.Context(), c.write(f))
		if err != nil {
			f.Fatal(err)
		}
		for _, file := range files {
			if (len(files) == 1 || of.HasSuffix(file.Name)) && file.Size < 1<<16 {
				f.Add([]byte(parttest.Content(f, file.Name)))
			}
		}
	}
	dir := f.TempDir()
	name := filepath.Join(dir, "file"+of.Suffixes[0])
	f.Fuzz(func(t *testing.T, content []byte) {
		parttest.Write(t, "", name, string(content))
		_, err := parttest.Read(of, name, format.Options{})
		if errors.Is(err, parttest.ErrContract) {
			t.Error(err)
		} else if err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not include the file name: %v", err)
		}
	})
}
