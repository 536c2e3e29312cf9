package format

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// refBytes is about the size of a row in the cache, without the files that are copied.
const refBytes = 32

// size returns the size of the files that are copied.
func (r folderRow) size() (n int64) {
	for _, f := range r.files {
		n += min(f.Size, maxBlock+1)
	}
	return n
}

// parts returns parts with about 128 MiB of files.
func (d *folder) parts(all []folderRow) (parts []Part) {
	for len(all) > 0 {
		n, main, size, inPlace := 0, int64(0), int64(0), int64(0)
		for ; n < len(all) && main < 128<<20; n++ {
			main, size, inPlace = main+all[n].main.Size, size+all[n].size(), inPlace+all[n].inPlace
		}
		some := all[:n]
		p := Part{
			Name: some[0].main.Name, Rows: n, Bytes: max(size, 1), Columns: d.columns,
			Read:   func(ctx context.Context, write func([]Column) error) error { return d.read(ctx, some, write) },
			FileOf: func(row int) (string, int) { return some[row].main.Name, row },
		}
		if d.Refs { // the rows tell which columns have references
			p.Columns, p.Bytes, p.File = nil, size+int64(n)*refBytes, source.File{Name: p.Name, Size: inPlace}
		}
		parts, all = append(parts, p), all[n:]
	}
	return parts
}

func (d *folder) read(ctx context.Context, all []folderRow, write func([]Column) error) error {
	rows := NewRows(all[0].main.Name, func(columns []Column) error {
		if len(d.classes) > 0 {
			columns[1].Classes = d.classes // of the label
		}
		for i := range columns {
			c := &columns[i]
			to := d.declared[c.Name]
			if c.Index, c.Note = to.Index, cmp.Or(c.Note, to.Note); to.Fault != "" {
				*c = Faulty(c.Name, c.Rows, errors.New(to.Fault))
			} else if to.Kind == ipcfile.Value && c.Kind != ipcfile.Bytes && c.Kind != "" {
				*c = Faulty(c.Name, c.Rows, fmt.Errorf("column %q has different types in the metadata: convert it", c.Name))
			} else if to.Kind != "" && c.Kind != "" {
				c.Kind, c.Unit, c.Classes = to.Kind, to.Unit, to.Classes
			}
		}
		return write(columns)
	})
	var memory []byte
	open := archives{}
	defer open.close()
	for len(all) > 0 {
		var files []source.File
		n, size := 0, 0
		for ; n < min(len(all), 32) && size < 32*block; n++ { // together, since they may lie far away
			if all[n].size()+all[n].inPlace > maxBlock {
				return fmt.Errorf("%s is larger than 1 GiB, the limit of a row: cut it into pieces", all[n].main.Name)
			}
			files, size = append(files, all[n].files...), size+int(all[n].size())
		}
		memory = sized(memory, size)
		contents, err := d.contents(ctx, open, files, memory)
		if err != nil {
			return err
		}
		for _, r := range all[:n] {
			if err := r.set(ctx, rows, contents[:len(r.files)]); err != nil {
				return err
			}
			if err := rows.End(); err != nil {
				return err
			}
			contents = contents[len(r.files):]
		}
		all = all[n:]
	}
	return rows.Flush()
}

// contents reads files into memory, which has the sum of their sizes.
func (d *folder) contents(ctx context.Context, open archives, files []source.File, memory []byte) ([][]byte, error) {
	if len(files) == 0 {
		return nil, context.Cause(ctx)
	}
	contents := make([][]byte, len(files))
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(64)
	for i, f := range files {
		contents[i], memory = memory[:f.Size:f.Size], memory[f.Size:]
		if entry, ok := d.zipped[f.Name]; !ok {
			group.Go(func() error { return readWhole(running, f, contents[i]) })
		} else if err := open.read(ctx, entry, contents[i]); err != nil {
			return nil, errors.Join((&File{f}).wrong(err), group.Wait())
		}
	}
	return contents, group.Wait()
}

// readWhole reads a file into content, which has its size.
func readWhole(ctx context.Context, f source.File, content []byte) error {
	r, err := source.Open(ctx, f)
	if err != nil {
		return err
	}
	defer r.Close()
	if n, err := r.ReadAt(content, 0); n < len(content) {
		return (&File{f}).wrong(short(err))
	} else if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}
