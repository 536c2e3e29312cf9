package format

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"unicode/utf8"
)

// webdatasets are tar archives with the files of a sample behind each other. They have
// the same name up to its first dot, which is the column __key__. The rest of the name
// is the column, and its last part tells the type.
//
// If a sample lacks a file, that is null. If its files lie apart, they are joined.
var webdatasets = Format{
	Name:     "webdataset",
	Suffixes: []string{".tar"},
	Is:       isTar,
	Open:     openWebDataset,
}

func isTar(head []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(head)).Next()
	return err == nil || len(head) > 262 && string(head[257:262]) == "ustar"
}

func openWebDataset(ctx context.Context, set *Set) ([]Part, error) {
	columns, err := set.tarColumns(ctx)
	if err != nil {
		return nil, err
	}
	return eachFile(func(_ context.Context, in *File, opts Options) ([]Part, error) {
		t := &tarFile{File: in, columns: columns}
		t.refs.Store(opts.Refs)
		return []Part{{Name: in.Name, Rows: -1, File: in.File, Read: t.read}}, nil
	})(ctx, set)
}

// tarFile is an archive, with what earlier reads have found out.
type tarFile struct {
	*File
	columns  *tarColumns
	refs     atomic.Bool // whether large files may stay in it
	unsorted atomic.Bool // whether the files of some sample lie apart
}

// tarReader makes rows of the files of an archive.
type tarReader struct {
	*tarFile
	faults  faults
	sample  sample
	joins   bool              // whether the files come grouped by sample
	key     string            // of the current sample
	bad     bool              // whether it is left out
	numbers map[string]int    // of the columns
	before  map[string]uint64 // a bit for each column of earlier samples, by key
	widest  int               // the most files in a sample
	dots    dots
}

func (t *tarFile) read(ctx context.Context, write func([]Column) error) error {
	bad := faults{}
	rows := NewRows(t.Name, bad.marking(write))
	r := &tarReader{tarFile: t, faults: bad, joins: t.unsorted.Load(), numbers: map[string]int{}, before: map[string]uint64{}}
	r.dots.counts = map[string]int{}
	r.sample = sample{rows: rows, objects: newObjects(rows).in(ctx), tarColumns: t.columns, has: map[string]bool{}}
	if t.refs.Load() {
		r.sample.refs = map[string]bool{}
	}
	each := eachMember
	if r.joins {
		each = eachMemberByKey
	}
	err := each(ctx, t.File, func(m tarMember) error { return r.add(ctx, m) })
	if damaged, ok := errors.AsType[damagedTar](err); ok {
		return rows.Err(damaged.error)
	} else if err != nil {
		return err
	}
	if err := r.end(ctx); err != nil {
		return err
	}
	r.explain(ctx)
	return rows.Flush()
}

// add adds a file to its sample.
func (r *tarReader) add(ctx context.Context, m tarMember) error {
	s := &r.sample
	if m.begin < 0 && s.refs != nil {
		if r.refs.Store(false); len(s.refs) > 0 {
			return ErrAgain
		}
		s.refs = nil
	}
	if m.key != r.key {
		if err := r.end(ctx); err != nil {
			return err
		}
		clear(s.has)
		if r.key, r.bad, s.held = m.key, false, nil; !utf8.ValidString(m.name) {
			return s.rows.Err(fmt.Errorf("the name %q isn't UTF-8: rename the file", m.name))
		}
		if err := s.rows.Set("__key__", m.key); err != nil {
			return err
		}
	}
	if r.bad {
		return nil
	}
	if _, ok := r.numbers[m.column]; !ok {
		r.numbers[m.column] = len(r.numbers)
		r.dots.addFile(m)
	}
	if r.widest = max(r.widest, len(s.has)+1); len(r.numbers) > min(r.widest+maxAbsent, maxEndings) {
		return s.rows.Err(fmt.Errorf("%s: the files have more than %d endings, and each would be a column: %s", m.name, len(r.numbers)-1, FirstDot))
	}
	err := s.add(m)
	if err != nil {
		err = r.faults.add(ctx, s.rows, m.column, s.rows.Err(fmt.Errorf("%s: %w", m.name, err)))
	}
	if r.bad = err != nil; r.bad {
		return s.rows.Skip(ctx, err)
	}
	return nil
}

const (
	maxEndings = 10_000
	// FirstDot ends the messages about files whose dot has cut their key short.
	FirstDot = "the name of a sample ends at its first dot, so rename files that have a dot in it"
)

// end ends the current sample. It fails with ErrAgain if that completes an earlier one.
func (r *tarReader) end(ctx context.Context) error {
	if r.key == "" || r.bad {
		return nil
	}
	var columns uint64
	for name := range r.sample.has {
		columns |= 1 << (r.numbers[name] % 64)
	}
	if before, ok := r.before[r.key]; ok && before&columns == 0 && !r.joins {
		r.unsorted.Store(true)
		return ErrAgain
	}
	r.before[r.key] = columns
	r.dots.endSample(r.sample.has)
	return r.sample.end(ctx)
}

// explain warns if the names of the files have probably made other samples than were meant.
func (r *tarReader) explain(ctx context.Context) {
	cut := r.dots.warning(r.columns.usual)
	switch columns := len(r.numbers); {
	case !r.joins && columns > 16 && (len(r.before) == 1 || columns > 4*r.widest):
		Warn(ctx, "the files of an archive have many endings, and each is a column: "+FirstDot)
	case cut != "":
		Warn(ctx, r.Name+": "+cut)
	case r.joins:
		Warn(ctx, "the files of some samples lie apart in their archive, and are joined: sorted archives are faster (tar --sort=name)")
	case r.widest == 1 && columns > 1 && len(r.sample.rows.columns) > 2:
		Warn(ctx, "each file of an archive is a row of its own: files belong together only if they have the same directory, and the same name up to the first dot")
	}
}
