package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// refBytes is the approximate size of a cached row, excluding any copied file contents.
const refBytes = 32

// copiedBytes returns the total size of the files whose contents are copied into the row.
func (r sample) copiedBytes() (n int64) {
	for _, f := range r.files {
		n += min(f.Size, format.MaxBlockBytes+1)
	}
	return n
}

// splitIntoParts divides the given number of rows into parts that each cover about 128 MiB of files. sampleAt returns
// the sample for a row index.
func (d *folder) splitIntoParts(rows int, sampleAt func(int) sample) (parts []format.Part) {
	for done := 0; done < rows; {
		first := done
		n := 0
		var main, size, inPlace int64
		partSampleAt := func(i int) sample { return sampleAt(first + i) }
		for ; first+n < rows && main < 128<<20; n++ {
			r := partSampleAt(n)
			main += r.main.Size
			size += r.copiedBytes()
			inPlace += r.referencedBytes
		}
		p := format.Part{
			Name: partSampleAt(0).main.Name, Rows: n, Bytes: max(size, 1), Columns: d.columns,
			Read: func(ctx context.Context, _ note.Sink, write func([]format.Column) error) error {
				return d.read(ctx, n, partSampleAt, write)
			},
			FileOf: func(sampleAt int) (string, int) { return partSampleAt(sampleAt).main.Name, sampleAt },
			Slice: func(first, n int) format.Part { // n rows of one part are again one part
				return d.splitIntoParts(n, func(i int) sample { return partSampleAt(first + i) })[0]
			},
		}
		if d.Refs { // only reading the rows reveals which columns hold references
			p.Columns = nil
			p.Bytes = size + int64(n)*refBytes
			p.File = source.File{Name: p.Name, Size: inPlace}
		}
		parts, done = append(parts, p), done+n
	}
	return parts
}

func (d *folder) read(ctx context.Context, n int, sampleAt func(int) sample, write func([]format.Column) error) error {
	faults := format.ColumnErrors{}
	write = faults.WrapWrite(write)
	rows := format.NewRows(sampleAt(0).main.Name, func(columns []format.Column) error {
		if len(d.classes) > 0 {
			columns[1].Classes = d.classes // column 1 is the label
		}
		for i := range columns {
			c := &columns[i]
			attrs := d.columnAttrs[c.Name]
			c.Index, c.Spelling, c.Note = attrs.Index, attrs.Spelling, cmp.Or(c.Note, attrs.Note)
			if attrs.Fault != "" {
				*c = format.UnreadableColumn(c.Name, c.Rows, errors.New(attrs.Fault))
			} else if attrs.Kind == ipcfile.Value && c.Kind != ipcfile.Bytes && c.Kind != "" {
				*c = format.UnreadableColumn(c.Name, c.Rows, fmt.Errorf("column %q has inconsistent types in the metadata; "+
					"convert it to a single type", c.Name))
			} else if attrs.Kind != "" && c.Kind != "" {
				c.Kind = attrs.Kind
				c.Unit = attrs.Unit
				c.Classes = attrs.Classes
			}
		}
		format.SetKeys(columns, d.keys)
		return write(columns)
	})
	var memory []byte
	zips := zipCache{}
	defer zips.close()
	var group []sample
	for done := 0; done < n; done += len(group) {
		var files []source.File
		size := 0
		// Fetch several samples at once, since their files may be remote.
		for group = group[:0]; len(group) < min(n-done, 32) && size < 32*format.BlockBytes; {
			r := sampleAt(done + len(group))
			if r.copiedBytes()+r.referencedBytes > format.MaxBlockBytes {
				return fmt.Errorf("%s exceeds the size limit of 1 GiB per row; split it into smaller files", r.main.Name)
			}
			group = append(group, r)
			files = append(files, r.files...)
			size += int(r.copiedBytes())
		}
		var err error
		if memory, err = format.ReuseOrReserve(memory, size); err != nil {
			return fmt.Errorf("%s: %w", group[len(group)-1].main.Name, err) // a large sample ends its group
		}
		contents, err := d.readFiles(ctx, zips, files, memory)
		if err != nil {
			return err
		}
		for _, r := range group {
			err := r.setColumns(ctx, r.number, rows, contents[:len(r.files)])
			if errors.Is(err, errCaptionEncoding) {
				faults[captionColumn] = cmp.Or(faults[captionColumn], err)
			} else if err != nil {
				return err
			}
			if err := rows.End(); err != nil {
				return err
			}
			contents = contents[len(r.files):]
		}
	}
	return rows.Flush()
}

// readFiles reads all files into buf, whose length must be the sum of their sizes, and returns the contents of each
// file. zips caches the open archives of a zipped dataset.
func (d *folder) readFiles(ctx context.Context, zips zipCache, files []source.File, buf []byte) ([][]byte, error) {
	if len(files) == 0 {
		return nil, context.Cause(ctx)
	}
	contents := make([][]byte, len(files))
	for i, f := range files {
		contents[i], buf = buf[:f.Size:f.Size], buf[f.Size:]
	}
	if d.zipEntries == nil {
		return contents, parallel.For(ctx, len(files), 2*parallel.Requests, func(ctx context.Context, i int) (err error) {
			contents[i], err = readFile(ctx, files[i], contents[i])
			if err != nil && ctx.Err() == nil {
				return &format.FileError{File: files[i].Name, Err: err}
			}
			return err
		})
	}
	for i, f := range files {
		err := zips.readEntry(ctx, d.zipEntries[f.Name], contents[i])
		if err == nil {
			err = source.CheckContent(contents[i])
		}
		if err != nil {
			return nil, &format.FileError{File: f.Name, Err: (&format.File{File: f}).Err(err)}
		}
	}
	return contents, context.Cause(ctx)
}

// sampleValue wraps the contents of a media file in the type that Rows.Set expects for media type m.
func sampleValue(m *format.MediaType, content []byte) any {
	if m.Kind == ipcfile.Image {
		return format.Image(content)
	}
	return content
}

// sampleRef returns a reference to files[index], which Rows.Set stores instead of the file's contents.
func sampleRef(m *format.MediaType, files []source.File, index int) format.Ref {
	return format.Ref{Kind: m.Kind, Begin: int64(index), End: int64(index) + files[index].Size}
}
