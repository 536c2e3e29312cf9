package array

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// IDX is MNIST's file format: an array whose first dimension indexes the rows. Each image file has a label file in
// the same directory.
//
// A file starts with two zero bytes, one byte for the value type, and one byte for the number of dimensions. The
// dimensions follow as big-endian uint32, and then the values, which are also big-endian.
var IDX = &format.Format{
	Name:                   "idx",
	Version:                Version,
	Suffixes:               []string{"-ubyte", ".idx"},
	Sniff:                  isIDX,
	ShortMagic:             true,
	Open:                   openIDX,
	Divide:                 groupImagesWithLabels,
	ReadsSiblings:          true,
	Companions:             labelCompanions,
	ChecksRemoteCompanions: true,
	Flat:                   format.Always,
}

var idxTypes = map[byte]batch.Type{8: batch.Uint8, 9: batch.Int8, 11: batch.Int16, 12: batch.Int32, 13: batch.Float32, 14: batch.Float64}

func isIDX(head []byte) bool {
	return len(head) >= 8 && head[0]|head[1] == 0 && idxTypes[head[2]] != 0 && head[3] > 0 && len(head) >= 4+4*int(head[3])
}

// isTruncatedIDXHeader reports whether content, the entire contents of a file, could be an incomplete IDX header.
func isTruncatedIDXHeader(content []byte) bool {
	const longestHeader = 4 + 4*255
	if len(content) < 4 {
		return true
	}
	return !isIDX(content) && isIDX(slices.Concat(content, make([]byte, longestHeader)))
}

// imageToLabelName converts the name of an IDX image file to the name of its label file.
var imageToLabelName = strings.NewReplacer("images", "labels", "idx3", "idx1")

// labelCompanions returns the names that the label file of the named image file can have.
func labelCompanions(images string) (names []string) {
	dir, name := path.Split(format.TrimCompression(images))
	if labels := imageToLabelName.Replace(name); labels != name {
		for _, suffix := range format.CompressionSuffixes {
			names = append(names, dir+labels+suffix)
		}
	}
	return names
}

func openIDX(ctx context.Context, _ note.Sink, set *format.Set) (parts []format.Part, err error) {
	isLabelFile := labelFileNames(set.Files)
	for _, file := range set.Files {
		if isLabelFile[format.TrimCompression(file.Name)] {
			continue
		}
		f := &format.File{File: file}
		values, err := readIDXHeader(ctx, f, "value")
		if err != nil {
			return nil, err
		}
		columns := []array{values}
		name := path.Base(format.TrimCompression(file.Name))
		if labels := imageToLabelName.Replace(name); labels != name {
			columns[0].Name = "image"
			if f, err = f.Sibling(ctx, labels); err != nil {
				return nil, err
			}
			label, err := readIDXHeader(ctx, f, "label")
			if err != nil {
				return nil, err
			}
			if len(values.Shape) == 0 || len(label.Shape) > 0 {
				return nil, fmt.Errorf("expected images in %s and one label per image in %s, but got row shapes %v and %v",
					file.Name, f.Name, values.Shape, label.Shape)
			}
			columns = append(columns, label)
		}
		part, err := newPart(columns)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// readIDXHeader parses the header of an IDX file, and describes its array as a column with the given name.
func readIDXHeader(ctx context.Context, f *format.File, column string) (a array, err error) {
	head, err := format.Head(ctx, f.File)
	if err != nil {
		return a, err
	}
	if isTruncatedIDXHeader(head) {
		return a, fmt.Errorf("%s is truncated or is not an IDX file: the header is incomplete (%d bytes); copy the file again",
			f.Name, len(head))
	}
	if !isIDX(head) {
		return a, fmt.Errorf("%s is not an IDX file: it starts with the bytes %x", f.Name, head[:min(len(head), 8)])
	}
	begin := 4 + 4*int(head[3])
	a = array{file: f.Name, rows: int(binary.BigEndian.Uint32(head[4:])), needsByteSwap: binary.NativeEndian.Uint16([]byte{0, 1}) != 1}
	a.Field = batch.Field{Name: column, Type: idxTypes[head[2]]}
	for at := 8; at < begin; at += 4 {
		a.Shape = append(a.Shape, int(binary.BigEndian.Uint32(head[at:])))
	}
	if _, err := batch.NewLayout([]batch.Field{a.Field}, a.rows); err != nil {
		return a, f.Err(err)
	}
	a.open = func(ctx context.Context) (io.ReadCloser, error) {
		in, err := f.OpenSequential(ctx)
		if err != nil {
			return nil, err
		}
		if _, err := io.CopyN(io.Discard, in, int64(begin)); err != nil {
			in.Close()
			return nil, err
		}
		return in, nil
	}
	return a, nil
}

// labelFileNames returns the expected label file name for each image file in files, without any compression suffix.
func labelFileNames(files []source.File) map[string]bool {
	names := map[string]bool{}
	for _, f := range files {
		dir, name := path.Split(format.TrimCompression(f.Name))
		if labels := imageToLabelName.Replace(name); labels != name {
			names[dir+labels] = true
		}
	}
	return names
}

// groupImagesWithLabels implements Format.Divide. It groups each image file with its label file, and returns each
// group as a list of indices into files.
func groupImagesWithLabels(files []source.File) (groups [][]int) {
	indicesByName := map[string][]int{}
	for i, f := range files {
		indicesByName[format.TrimCompression(f.Name)] = append(indicesByName[format.TrimCompression(f.Name)], i)
	}
	isLabelFile := labelFileNames(files)
	for i, f := range files {
		if isLabelFile[format.TrimCompression(f.Name)] {
			continue
		}
		list := []int{i}
		if dir, name := path.Split(format.TrimCompression(f.Name)); imageToLabelName.Replace(name) != name {
			list = append(list, indicesByName[dir+imageToLabelName.Replace(name)]...)
		}
		groups = append(groups, list)
	}
	return groups
}
