package shards

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/redact"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Problem says what is wrong with a file.
type Problem struct {
	File  string
	Batch int // the record batch, counted from 0, or -1 if it is unknown
	Err   error
}

// String returns the file, the record batch if it is known, and the error.
func (p Problem) String() string {
	p.File = redact.Path(p.File)
	if p.Batch < 0 {
		return fmt.Sprintf("%s: %v", p.File, p.Err)
	}
	return fmt.Sprintf("%s: record batch %d: %v", p.File, p.Batch, p.Err)
}

// Verified counts the files and rows that Verify has read.
type Verified struct{ Files, Bad, Rows int }

// Verify reads all bytes of a data set, which Open may open. It calls report once for
// each bad file: one that is malformed, doesn't match index.json, or has a column that
// Table can't read. Verify stores nothing. It fails if it finds no data.
//
// If decode isn't nil, it is called for each image file in the data. A file is bad if decode
// fails for an image in it. Several goroutines call decode, such as one that calls the method
// Decode of an images.Decoder.
func Verify(path string, decode func(image []byte) error, report func(Problem)) (Verified, error) {
	ctx := context.Background()
	files, names, known, err := find(ctx, path)
	if err != nil {
		return Verified{}, err
	}
	path = redact.Path(path)
	if names == nil {
		return verifyDecoded(ctx, path, files, decode, report)
	}
	v := Verified{Files: len(names)}
	bad := func(name string, err error) {
		v.Bad++
		report(problemOf(name, err))
	}
	for _, err := range known.missing(names) {
		bad(path, err)
	}
	for _, u := range known.unlisted {
		if filepath.Ext(u.file) == ".arrow" && filepath.Dir(u.file) == filepath.Dir(u.index) {
			v.Files++
			bad(u.file, fmt.Errorf("%s does not list it, so its rows are not read: move it, or remove the index", u.index))
		}
	}
	var first *Table // the first good shard
	for _, name := range names {
		t := &Table{strict: true, opts: Options{Nulls: true}}
		err := t.add(name, known)
		if errors.Is(err, ipcfile.ErrEncoding) && needsDecoding(name, known) {
			file := files[slices.IndexFunc(files, func(f source.File) bool { return f.Name == name })]
			if d, other := verifyDecoded(ctx, name, []source.File{file}, decode, func(Problem) {}); other == nil && d.Bad == 0 && d.Rows > 0 {
				v.Rows += d.Rows
				if err := t.Close(); err != nil {
					bad(name, err)
				}
				continue
			}
		}
		if err == nil {
			err = t.shards[0].readAll()
		}
		if err == nil {
			err = t.checkOffsets()
		}
		if err == nil && decode != nil {
			err = t.checkImages(decode)
		}
		if err == nil && first != nil {
			err = sameFields(first.shards[0].Name, first.fields, name, t.fields)
		}
		v.Rows += t.Len()
		if closing := t.Close(); err == nil {
			err = closing
		}
		if err != nil {
			bad(name, err)
		} else if first == nil {
			first = t
		}
	}
	return v, nil
}

// needsDecoding reports whether Open would decode an Arrow file.
func needsDecoding(name string, known manifests) bool {
	t := &Table{opts: Options{Nulls: true}}
	err := errors.Join(t.add(name, known), t.Close())
	return errors.Is(err, ipcfile.ErrEncoding) && known.read[filepath.Dir(name)] == nil
}

// readAll reads the whole file, and compares its checksum if there is one.
func (s shard) readAll() error {
	if s.sum == (checksum{}) {
		return s.Touch()
	}
	return s.sum.check(context.Background(), s.Name)
}

// checkOffsets checks the offsets of all ragged rows.
func (t *Table) checkOffsets() error {
	for i, f := range t.fields {
		if !f.Ragged() {
			continue
		}
		for _, r := range t.records {
			err := ipcfile.Guard(func() error { return r.values[i].CheckRows(r.end - r.first) })
			if err != nil {
				return r.file.BatchErr(r.batch, fmt.Errorf("column %q: %w", f.Name, err))
			}
		}
	}
	return nil
}

// checkImages decodes all images.
func (t *Table) checkImages(decode func([]byte) error) error {
	var bad badImages
	for i, c := range t.about {
		if c.Kind != string(ipcfile.Image) {
			continue
		}
		for _, r := range t.records {
			v := &r.values[i]
			bad.find(c.Name, r.first, r.end-r.first, func(row int) error {
				var file []byte // a copy, since only Guard handles a file that is truncated now
				err := ipcfile.Guard(func() error {
					begin, end, _ := v.Row(row)
					file = bytes.Clone(v.Data[begin:end])
					return nil
				})
				if err != nil || len(file) == 0 { // a null
					return err
				}
				return decode(file)
			})
		}
	}
	if bad == nil {
		return nil
	}
	return t.shards[0].Err(bad.sum())
}

// badImages are images that can't be decoded.
type badImages []badImage

type badImage struct {
	column string
	row    int
	err    error
}

// find calls decode for each row, on all cores, and adds those for which it fails. first is
// the number of the first row in the file.
func (b *badImages) find(column string, first, rows int, decode func(row int) error) {
	errs := make([]error, rows)
	var group errgroup.Group
	group.SetLimit(runtime.GOMAXPROCS(0))
	for row := range rows {
		group.Go(func() error {
			errs[row] = decode(row)
			return nil
		})
	}
	_ = group.Wait()
	for row, err := range errs {
		if err != nil {
			*b = append(*b, badImage{column, first + row, err})
		}
	}
}

// sum returns one error for all, of which there is at least one.
func (b badImages) sum() error {
	err := fmt.Errorf("row %d: column %q: %w", b[0].row, b[0].column, b[0].err)
	if len(b) > 1 {
		err = fmt.Errorf("%w (and %d more images)", err, len(b)-1)
	}
	return err
}

func problemOf(file string, err error) Problem {
	var at *ipcfile.Error
	if errors.As(err, &at) {
		return Problem{at.File, at.Batch, at.Err}
	}
	return Problem{file, -1, err}
}

// Verify compares all shards with the checksums in index.json. It returns an error
// for the first damaged shard. It skips shards that no index.json lists.
//
// Verify can run while a loop reads the table, and end the loop:
//
//	go func() {
//		if err := table.Verify(ctx); err != nil {
//			cancel(err) // from context.WithCancelCause
//		}
//	}()
func (t *Table) Verify(ctx context.Context) error {
	for _, s := range t.shards {
		if s.sum == (checksum{}) {
			continue
		}
		if err := s.sum.check(ctx, s.Name); err != nil {
			return err
		}
	}
	return nil
}

// checksum is the checksum of a shard, and the path of the manifest that has it.
type checksum struct{ crc32c, manifest string }

// check reads a file and compares its checksum.
func (c checksum) check(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return fmt.Errorf("shards: %w", err)
	}
	defer f.Close()
	sum, buf := uint32(0), make([]byte, 256<<10)
	for err == nil {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		var n int
		n, err = f.Read(buf)
		sum = crc32.Update(sum, ipcfile.CRC32C, buf[:n])
	}
	if err != io.EOF {
		return fmt.Errorf("shards: %w", err)
	}
	if got := manifest.Checksum(sum); got != c.crc32c {
		return &ipcfile.Error{File: name, Batch: -1, Err: fmt.Errorf("it is damaged: its checksum is %s, but %s in %s: copy or convert it again; shardfeed verify lists all damaged files", got, c.crc32c, c.manifest)}
	}
	return nil
}
