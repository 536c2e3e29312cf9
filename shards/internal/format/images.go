package format

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// images are folders of image files. The directories below a folder that the user has named
// are the classes, in the order of their names. If all images lie in the named folders
// themselves, these are the classes, unless there is only one. The rows are in the order of
// torchvision's ImageFolder. Images that lie beside the classes follow, and their label is
// null. If there is a metadata.csv or metadata.jsonl, that has the rows and the columns.
var images = Format{
	Name:     "images",
	Suffixes: []string{".jpg", ".jpeg", ".jfif", ".png", ".ppm", ".bmp", ".pgm", ".tif", ".tiff", ".webp", ".gif"},
	With:     slices.Collect(maps.Keys(metadataFiles)),
	Is:       isImage,
	Aside:    func(files []source.File, readme bool, _ []byte) bool { return readme && len(files) <= illustrations },
	Open:     openImages,
}

// illustrations is how many images may belong to a README.
const illustrations = 10

// isImage reports whether a file is an image. Those without a magic number are found
// by name only.
func isImage(head []byte) bool {
	text := string(head[:min(len(head), 16)])
	return slices.ContainsFunc([]string{"\xff\xd8\xff", "\x89PNG\r\n", "GIF8", "II*\x00", "MM\x00*", "P5\n", "P6\n"}, func(magic string) bool {
		return strings.HasPrefix(text, magic)
	}) || strings.HasPrefix(text, "BM") && len(text) > 9 && text[6:10] == "\x00\x00\x00\x00" || strings.HasPrefix(text, "RIFF") && len(text) > 11 && text[8:12] == "WEBP"
}

type image struct {
	source.File
	class string
	metadata
}

func openImages(ctx context.Context, set *Set) ([]Part, error) {
	if all, found, err := describedImages(ctx, set); found > 0 || err != nil {
		return imageParts(all, nil, nil), err
	}
	all := make([]image, len(set.Files))
	of, classes := set.classesOf(set.Files)
	for i, f := range set.Files {
		all[i] = image{f, of[i], metadata{}}
	}
	slices.SortStableFunc(all, func(a, b image) int {
		if a.class == "" || b.class == "" {
			return -cmp.Compare(a.class, b.class)
		}
		return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(path.Dir(a.Name), path.Dir(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	columns := []Column{{Column: batch.Column{Field: batch.Field{Name: "image", Type: batch.Uint8, Shape: ragged}}, Kind: ipcfile.Image}}
	if len(classes) > 0 {
		columns = append(columns, Column{Column: batch.Column{Field: batch.Field{Name: "label", Type: batch.Int64}}, Kind: ipcfile.Number, Classes: classes})
	}
	return imageParts(all, classes, columns), nil
}

// imageParts returns parts with about 128 MiB of files.
func imageParts(all []image, classes []string, columns []Column) (parts []Part) {
	for len(all) > 0 {
		n, size := 0, int64(0)
		for n < len(all) && size < 128<<20 {
			size += all[n].Size
			n++
		}
		files := all[:n]
		parts = append(parts, Part{Name: files[0].Name, Rows: n, Bytes: size, Columns: columns, Read: func(ctx context.Context, write func([]Column) error) error {
			return readImages(ctx, files, classes, write)
		}, FileOf: func(row int) (string, int) { return files[row].Name, row }})
		all = all[n:]
	}
	return parts
}

func readImages(ctx context.Context, files []image, classes []string, write func([]Column) error) error {
	rows := NewRows(files[0].Name, func(columns []Column) error {
		if len(classes) > 0 {
			columns[1].Classes = classes // of the label
		}
		return write(columns)
	})
	var content []byte
	for len(files) > 0 {
		n, size := 0, 0
		for n < min(len(files), 32) && size < 32*block { // together, since they may lie far away
			if files[n].Size > maxBlock {
				return fmt.Errorf("%s is larger than 1 GiB", files[n].Name)
			}
			size += int(files[n].Size)
			n++
		}
		content = sized(content, size)
		group, ctx := errgroup.WithContext(ctx)
		rest := content
		for _, f := range files[:n] {
			to := rest[:f.Size]
			rest = rest[f.Size:]
			group.Go(func() error { return readWhole(ctx, f.File, to) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
		rest = content
		for _, f := range files[:n] {
			if err := f.set(rows, rest[:f.Size], classes); err != nil {
				return err
			}
			if err := rows.End(); err != nil {
				return err
			}
			rest = rest[f.Size:]
		}
		files = files[n:]
	}
	return rows.Flush()
}

// set sets the columns of a row.
func (f image) set(rows *Rows, content Image, classes []string) error {
	if f.columns != nil {
		return f.metadata.set(rows, content)
	}
	err := rows.Set("image", content)
	if err != nil || len(classes) == 0 {
		return err
	}
	if class, ok := slices.BinarySearch(classes, f.class); ok {
		return rows.Set("label", int64(class))
	}
	return rows.Set("label", nil)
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
