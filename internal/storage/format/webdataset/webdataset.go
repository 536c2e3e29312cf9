package webdataset

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Version is the format.Format.Version of this package's format.
const Version = 0 + array.Version + json.Version

// Format reads WebDataset tar archives. The files of a sample share their name up to the first dot, and that prefix
// is stored in the column __key__. The rest of a file's name is its column, and the last extension determines the
// type.
//
// A missing file is read as null. The files of a sample are combined even if they are not adjacent in the archive.
var Format = &format.Format{
	Name:          "webdataset",
	Version:       Version,
	ChecksVersion: 3,
	Suffixes:      []string{".tar"},
	Sniff:         isTar,
	Open:          open,
	Uncounted:     true,
	Archive:       true,
	Wids:          true,
	Refs:          true,
	JSON:          format.Always,
	OnlyJSONNests: true,
}

func isTar(head []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(head)).Next()
	return err == nil || len(head) > 262 && string(head[257:262]) == "ustar"
}

func open(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	columns, err := datasetColumns(ctx, notes, set)
	if err != nil {
		return nil, err
	}
	return format.EachFile(func(_ context.Context, _ note.Sink, in *format.File, set *format.Set) ([]format.Part, error) {
		t := &tarFile{File: in, columns: columns, mode: set.Mode, choice: set.Choice}
		t.allowsRefs.Store(set.Refs)
		return []format.Part{{Name: in.Name, Rows: -1, File: in.File, Read: t.read, SplitKeys: t.loadSplitKeys}}, nil
	})(ctx, notes, set)
}

// tarFile is one tar archive of a dataset, together with the state that is kept between reads.
type tarFile struct {
	*format.File
	columns     *tarColumns
	mode        format.Mode
	choice      format.Choice
	splitKeys   atomic.Pointer[[]string] // splitDetector.splitKeys of the last complete read
	mustResolve atomic.Bool              // whether an earlier read found a member that needs forEachResolvedMember
	allowsRefs  atomic.Bool              // whether large files may be referenced in place instead of copied
	isUnsorted  atomic.Bool              // whether an earlier read found a sample whose files are not adjacent
}

// tarReader groups the files of a tar archive into rows, during one pass over the archive.
type tarReader struct {
	*tarFile
	faults         format.ColumnErrors
	sample         sampleBuilder
	groupsByKey    bool              // whether the files are regrouped by sample key, because the archive is unsorted
	key            string            // the key of the current sample
	isBad          bool              // whether the current sample is skipped because of an error
	columnIndex    map[string]int    // the index of each column, in order of first appearance
	columnsByKey   map[string]uint64 // for each earlier sample key, a bitmask of that sample's columns
	maxSampleFiles int               // the largest number of files in one sample so far
	dottedKeys     dottedKeyDetector
	splits         *splitDetector
	layout         layout
	skipped        skippedMembers
	documentation  documentation
	segment        int  // the tarMember.segment of the previous file
	isResolved     bool // whether the members come from forEachResolvedMember
}

func (t *tarFile) read(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
	bad := format.ColumnErrors{}
	rows := format.NewRows(t.Name, bad.WrapWrite(write))
	r := &tarReader{tarFile: t, faults: bad, groupsByKey: t.isUnsorted.Load(), columnIndex: map[string]int{}, columnsByKey: map[string]uint64{}}
	r.dottedKeys.counts, r.dottedKeys.hasPlainPartner = map[string]int{}, map[string]bool{}
	rows.TrackColumnKeys()
	r.sample = sampleBuilder{rows: rows, jsonDecoder: json.NewDecoder(notes, t.mode, rows), tarColumns: t.columns, hasColumn: map[string]bool{}}
	if t.allowsRefs.Load() {
		r.sample.usesRefs = map[string]bool{}
	}
	r.splits, r.isResolved = newSplitDetector(t.File.File, t.columns.splitKeys), r.groupsByKey || t.mustResolve.Load()
	visit := func(m tarMember) error { return r.addMember(notes, m) }
	var err error
	if r.isResolved {
		err = forEachResolvedMember(ctx, notes, t.File, t.choice, r.groupsByKey, visit)
	} else {
		err = forEachMember(ctx, notes, t.File, t.choice, visit)
	}
	if damaged, ok := errors.AsType[corruptTarError](err); ok {
		return rows.Err(damaged.error)
	} else if err != nil {
		return err
	}
	if err := r.finishSample(notes); err != nil {
		return err
	}
	if err := r.checkSamples(ctx); err != nil {
		return err
	}
	t.splitKeys.Store(new(r.splits.splitKeys))
	r.documentation.noteOmitted(notes)
	r.skipped.warn(notes, t.Name)
	r.warnAboutGrouping(notes)
	return rows.Flush()
}

// loadSplitKeys implements format.Part.SplitKeys.
func (t *tarFile) loadSplitKeys() []string {
	if keys := t.splitKeys.Load(); keys != nil {
		return *keys
	}
	return nil
}

// addMember passes m to addFile if it belongs to a sample. It returns format.ErrAgain if the archive must be read again,
// because m is a link, or its caption has been mistaken for documentation.
func (r *tarReader) addMember(notes note.Sink, m tarMember) error {
	if m.captionKey != "" && (m.captionKey == r.key || r.columnsByKey[m.captionKey] != 0) {
		m.key = m.captionKey
	}
	lacksCaption := r.documentation.add(notes, m)
	switch {
	case m.key != "" && (m.isLink() || lacksCaption) && !r.isResolved:
		r.mustResolve.Store(true)
		return format.ErrAgain
	case m.key == "" || m.isLink():
		r.skipped.add(m)
		return nil
	case r.choice.EveryFile: // no doubt can stop the read
		return r.addFile(notes, m)
	}
	if m.key != r.key {
		if err := r.check(r.splits.add(m.key)); err != nil {
			return err
		}
	}
	return r.addFile(notes, r.layout.add(m))
}

// check returns the error for a doubt about the archive's members. It returns nil if d is nil, or if the user has
// settled it.
func (r *tarReader) check(d *note.Doubt) error {
	if d == nil {
		return nil
	}
	d.Cause, d.InArchive = r.Name+": "+d.Cause, true
	return r.choice.Check(*d)
}

// checkSamples raises the doubts that need the whole archive. Any doubt about held-out data comes first, because
// the other errors suggest reading every file.
func (r *tarReader) checkSamples(ctx context.Context) error {
	if !r.splits.isInSplit {
		if err := r.check(r.layout.findSplitLists()); err != nil {
			return err
		}
	}
	err := cmp.Or(r.check(r.splits.findHeldOutDir()), r.check(r.skipped.doubt()),
		r.check(r.dottedKeys.doubt(r.columns.primaryColumn)), r.check(r.layout.findSeparatedSamples()))
	if err != nil {
		return err
	}
	copied, err := r.layout.findCopy(ctx, r.File)
	if err != nil {
		return r.Err(explainTruncation(err))
	}
	return r.check(copied)
}

// addFile adds m to the current sample. If m has a different key, it first finishes that sample and starts a new one.
func (r *tarReader) addFile(notes note.Sink, m tarMember) error {
	s := &r.sample
	if m.offset < 0 && s.usesRefs != nil {
		r.allowsRefs.Store(false)
		if len(s.usesRefs) > 0 {
			return format.ErrAgain
		}
		s.usesRefs = nil
	}
	restartsKey := m.segment != r.segment && s.hasColumn[m.column] // concatenated archives may use the same keys
	r.segment = m.segment
	if m.key != r.key || restartsKey {
		if err := r.finishSample(notes); err != nil {
			return err
		}
		clear(s.hasColumn)
		r.key = m.key
		r.isBad = false
		s.pending = nil
		if !utf8.ValidString(m.name) {
			return s.rows.Err(fmt.Errorf("file name %q is not valid UTF-8; rename the file", m.name))
		}
		if err := s.rows.Set("__key__", m.key); err != nil {
			return err
		}
	}
	if r.isBad {
		return nil
	}
	if _, ok := r.columnIndex[m.column]; !ok {
		r.columnIndex[m.column] = len(r.columnIndex)
		r.dottedKeys.addFile(m)
	}
	r.maxSampleFiles = max(r.maxSampleFiles, len(s.hasColumn)+1)
	if len(r.columnIndex) > min(r.maxSampleFiles+format.MaxAbsent, maxExts) {
		return s.rows.Err(fmt.Errorf("%s: the archive has more than %d distinct file extensions, "+
			"each of which would become a column: %s", m.name, len(r.columnIndex)-1, note.FirstDotAdvice))
	}
	err := s.addFile(m)
	if err != nil && r.mode.Streamed {
		if _, err := io.Copy(io.Discard, m.content); err != nil { // the archive itself is unreadable, not just this row
			return s.rows.Err(explainTruncation(err))
		}
	}
	if err != nil {
		err = r.faults.Add(r.mode, s.rows, m.column, s.rows.Err(fmt.Errorf("%s: %w", m.name, err)))
	}
	r.isBad = err != nil
	if r.isBad {
		return s.rows.Skip(notes, r.mode, err)
	}
	return nil
}

const maxExts = 10_000

// finishSample completes the current row. If its files turn out to belong to an earlier sample, it marks the archive
// as unsorted, and returns format.ErrAgain so that the archive is read again.
func (r *tarReader) finishSample(notes note.Sink) error {
	if r.key == "" || r.isBad {
		return nil
	}
	var columns uint64
	for name := range r.sample.hasColumn {
		columns |= 1 << (r.columnIndex[name] % 64)
	}
	if before, ok := r.columnsByKey[r.key]; ok && before&columns == 0 && !r.groupsByKey {
		if rows := r.sample.rows; r.mode.Streamed && rows.Row() > rows.Len() { // incomplete samples have already been delivered
			return format.Mark(fmt.Errorf("%s: cannot stream the archive because the files of sample %q are not adjacent; "+
				"recreate it with tar --sort=name", r.Name, r.key), format.ErrUnstreamable)
		}
		r.isUnsorted.Store(true)
		return format.ErrAgain
	}
	r.columnsByKey[r.key] = columns
	r.dottedKeys.endSample(r.sample.hasColumn)
	return r.sample.finish(notes)
}

// warnAboutGrouping warns if the file names suggest that files were not grouped into samples as the user intended, or
// if the archive is unsorted.
func (r *tarReader) warnAboutGrouping(notes note.Sink) {
	dotted := r.dottedKeys.problem(r.columns.primaryColumn)
	switch columns := len(r.columnIndex); {
	case !r.groupsByKey && columns > 16 && (len(r.columnsByKey) == 1 || columns > 4*r.maxSampleFiles):
		notes.Add(note.DottedName("an archive has many distinct file extensions, each of which becomes a column"))
	case dotted != "":
		notes.Add(note.DottedName(r.Name + ": " + dotted))
	case r.groupsByKey:
		notes.Warn("the files of some samples are not adjacent in their archive, which slows down reading; " +
			"recreate the archive with tar --sort=name")
	case r.maxSampleFiles == 1 && columns > 1 && r.sample.rows.Width() > 2:
		notes.Warn("each file in the archive is read as a separate row; " +
			"to group files into one sample, put them in one directory with the same name up to the first dot (7.jpg, 7.cls)")
	}
}
