package cache

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// listedPart is a format.Part found by a scan, together with its address and its scan log key.
type listedPart struct {
	format.Part
	addr partAddress
	key  string // fingerprint of the options and of the files that this part depends on
}

// needsCounting reports whether the part must be read to determine its row count or schema.
func (m *listedPart) needsCounting() bool { return m.Rows < 0 || m.Columns == nil }

func totalPartBytes(parts []listedPart) (n int64) {
	for i := range parts {
		n += parts[i].Bytes
	}
	return n
}

// FileIdentities returns a function that builds a fingerprint from a file's name, size and version. The fingerprint
// does not depend on the working directory.
func FileIdentities() func(source.File) string {
	dir, _ := os.Getwd() // if this fails, the listing cannot contain relative names
	return func(f source.File) string {
		name := f.Name
		if !source.IsRemote(name) && !filepath.IsAbs(name) {
			name = slashpath.Join(dir, name)
		}
		return strings.Join([]string{name, f.Below(), strconv.FormatInt(f.Size, 10), f.Version()}, "\x00")
	}
}

// listParts divides the source files into groups, and stores their parts in s.parts.
func (s *scan) listParts(ctx context.Context, notes note.Sink) (err error) {
	if s.meta.Groups, s.groupCache.all, err = s.format.Groups(ctx, notes, format.Set{Files: s.files, Options: s.opts.Format, Mode: s.opts.mode}); err != nil {
		return err
	}
	salt, identity := scanlog.Key(s.variantKey, stabletext.Sprintf("%#v", s.meta.Groups.Shared)), FileIdentities()
	if s.meta.Groups.All {
		s.listOneGroup(salt, identity)
		return nil
	}
	keys := make([]string, s.meta.Groups.Len(s.numFiles()))
	for i := range keys {
		keys[i] = salt
		for _, k := range s.meta.Groups.FileIndices(i, s.numFiles()) {
			keys[i] = scanlog.Key(keys[i], identity(s.files[k]))
		}
	}
	groups := s.groupCache.all
	if s.opts.Counts != nil {
		groups, err = s.partsFromCounts(ctx, notes)
	} else if groups == nil {
		groups, err = s.readFooters(ctx, notes, keys)
	}
	for i, parts := range groups {
		for k, p := range parts {
			s.parts = append(s.parts, listedPart{p, partAddress{i, k}, keys[i] + strconv.Itoa(k)})
		}
	}
	return err
}

// listOneGroup fills in s.parts for formats that open all files together. For MDS and image folders, each part's key
// covers the files that contain its rows. For folders, the key also covers files without rows, such as metadata.
func (s *scan) listOneGroup(salt string, identity func(source.File) string) {
	for k, p := range s.groupCache.all[0] {
		s.parts = append(s.parts, listedPart{p, partAddress{0, k}, scanlog.Key(salt, s.listingHash, strconv.Itoa(k))})
	}
	if !s.format.OneGroup && !s.format.HasManifest { // a part may depend on any file
		return
	}
	if s.format.Folder && s.opts.Format.Refs { // cached rows refer to files by their position in the listing
		return
	}
	fingerprints, used := map[string]string{}, map[string]bool{}
	for _, f := range s.files {
		fingerprints[f.Name] += identity(f)
	}
	for k := range s.parts {
		m := &s.parts[k]
		if m.FileOf == nil {
			if fingerprints[m.Name] != "" {
				m.key = scanlog.Key(salt, fingerprints[m.Name], strconv.Itoa(m.Rows))
			}
			continue
		}
		texts := []string{salt, strconv.Itoa(k)}
		for row := range m.Rows {
			name, _ := m.FileOf(row)
			texts, used[name] = append(texts, fingerprints[name]), true
		}
		m.key = scanlog.Key(texts...)
	}
	sharedKey := ""
	for _, f := range s.files {
		if len(used) > 0 && (!used[f.Name] || s.parts[0].needsCounting()) { // metadata may refer to any file
			sharedKey = scanlog.Key(sharedKey, fingerprints[f.Name])
		}
	}
	for k := range s.parts {
		s.parts[k].key += sharedKey
	}
}

// footerRecord is the scan log record that caches the contents of a file's footer.
type footerRecord struct {
	Parts    []footerPart
	Columns  string
	Wanted   format.Wanted `json:",omitempty"` // columns that were selected when footerPart.Skipped was computed
	Warnings []note.Note   `json:",omitempty"`
}

// footerPart holds the fields of a format.Part that are stored in a footerRecord.
type footerPart struct {
	Name           string // the suffix that follows the file's name
	Rows           int
	Bytes, Skipped int64
	Input          int64
	Flat           bool `json:",omitempty"`
}

// footerWarningThreshold is the number of remote file footers to read at which the user is warned about the delay.
const footerWarningThreshold = 2000

// readFooters returns the parts of each file. keys holds each file's scan log key, and only files that are missing
// from the log are opened.
func (s *scan) readFooters(ctx context.Context, notes note.Sink, keys []string) ([][]format.Part, error) {
	groups := make([][]format.Part, len(keys))
	loadFromLog := func(i int) bool {
		var f footerRecord
		s.log.Get(keys[i], &f)
		columns, ok := s.log.GetColumns(f.Columns)
		if !ok {
			return false
		}
		for k, p := range f.Parts {
			if !slices.Equal(f.Wanted, s.wanted) {
				p.Skipped = p.Bytes - decode.Estimator(columns, s.wanted)(p.Rows, p.Bytes)
				p.Input = 0
			}
			groups[i] = append(groups[i], format.Part{
				Name:    s.files[i].Name + p.Name,
				Rows:    p.Rows,
				Bytes:   p.Bytes,
				Skipped: p.Skipped,
				Input:   p.Input,
				Flat:    p.Flat,
				Columns: columns,
				Read:    s.lazyReadFunc(partAddress{i, k}),
			})
		}
		notes.Add(f.Warnings...)
		return true
	}
	var missing []int
	for i := range keys {
		if s.isAssigned(i) && !loadFromLog(i) {
			missing = append(missing, i)
		}
	}
	if len(missing) >= footerWarningThreshold {
		s.warnSlowScan(fmt.Sprintf("reading the footers of %d files", len(missing)))
	}
	var done, rows atomic.Int64
	return groups, inflight.FromContext(ctx).For(ctx, len(missing), parallel.Requests, func(ctx context.Context, k int) error {
		i := missing[k]
		notes, warnings := notes.Collect()
		parts, err := s.openGroup(ctx, notes, i)
		if err != nil {
			return err
		}
		f := footerRecord{Wanted: s.wanted, Warnings: warnings()}
		var columns []format.Column // all parts of a file have the same columns
		for _, p := range parts {
			f.Parts, columns = append(f.Parts, footerPart{strings.TrimPrefix(p.Name, s.files[i].Name), p.Rows, p.Bytes, p.Skipped, p.Input, p.Flat}), p.Columns
			rows.Add(int64(p.Rows))
		}
		if f.Columns, err = s.log.PutColumns(columns); err != nil {
			return fmt.Errorf("%s: %w", s.files[i].Name, err)
		}
		s.log.Put(keys[i], f)
		if !loadFromLog(i) {
			return fmt.Errorf("%s: internal error: the schema %v was written to the cache but cannot be read back",
				s.files[i].Name, columns)
		}
		if len(missing) > parallel.Requests {
			s.report(progress.Report{Source: s.path, Done: int(done.Add(1)), Parts: len(missing), Rows: int(rows.Load())})
		}
		return nil
	})
}

// partsFromCounts builds the parts of each file from the row counts in Options.Counts. It opens only the first
// non-empty file, and assumes that all files have the same schema.
func (s *scan) partsFromCounts(ctx context.Context, notes note.Sink) ([][]format.Part, error) {
	var first partAddress
	for first.Group < len(s.files) && (s.opts.Counts[first.Group] == 0 || s.files[first.Group].Absent()) {
		first.Group++
	}
	if first.Group == len(s.files) {
		return nil, nil
	}
	parts, err := s.partsBetween(ctx, first, first)
	if err != nil {
		return nil, err
	}
	model := parts[0]
	if model.Columns == nil {
		if model.Columns, model.Rows, err = decode.InferSchema(ctx, notes, model, nil); err != nil {
			return nil, err
		}
	}
	if want := s.opts.Counts[first.Group]; model.Rows != want {
		return nil, fmt.Errorf("file %s has %d rows, but the shard list in its directory declares %d; "+
			"to ignore the shard list, select the data files with a glob pattern", model.Name, model.Rows, want)
	}
	groups, columns := make([][]format.Part, len(s.files)), format.FromStored(format.ToStored(model.Columns))
	rowBytes, estimateBytes := decode.FixedBytes(columns), decode.Estimator(columns, s.wanted)
	for i, f := range s.files {
		p := format.Part{Name: f.Name, Rows: s.opts.Counts[i], Flat: model.Flat, Columns: columns, Read: s.lazyReadFunc(partAddress{i, 0})}
		p.Bytes = max(f.Size, int64(p.Rows)*rowBytes)
		p.Skipped = p.Bytes - estimateBytes(p.Rows, p.Bytes)
		if model.File.Name != "" {
			p.File = f
		}
		if p.Rows > 0 || p.File.Name != "" {
			groups[i] = []format.Part{p}
		}
	}
	return groups, nil
}
