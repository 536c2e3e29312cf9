package array

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// datatroveIndexName returns the name of the datatrove index for the named token file. The index stores the end
// position of each document, in tokens, as uint64.
func datatroveIndexName(name string) string { return format.TrimCompression(name) + ".index" }

// checkSizeAgainstIndex returns an error if size, the file's actual size, differs from the size that its Megatron or
// datatrove index implies.
func (f *tokenFile) checkSizeAgainstIndex(ctx context.Context, size int64) error {
	index, measure := f.index, f.sizeFromMegatronIndex
	if index == nil {
		if path.Ext(format.TrimCompression(f.Name)) != ".ds" {
			return nil
		}
		file, indexName := f.File.File, path.Base(datatroveIndexName(f.Name))
		if source.LacksCompanion(ctx, file, indexName) {
			return nil
		}
		if !source.IsRemote(f.Name) {
			// Force a lookup on disk, because a dataset index may not list the .index file.
			file = source.File{Name: f.Name}
		}
		ends, err := source.Sibling(ctx, file, indexName)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		index, measure = &format.File{File: ends}, f.sizeFromDatatroveIndex
	}
	r, indexSize, err := index.Open(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	expected, err := measure(r, indexSize)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return f.Err(fault.Optionf("its index file %s is truncated; copy that file again, "+
			"or remove it and set Options.TokenType to %v", index.Name, f.typ))
	} else if err != nil {
		return index.Err(err)
	}
	if expected != size && f.index != nil {
		if err := f.forEachDocumentLength(ctx, func(int) error { return nil }); err == nil {
			expected = int64(f.numTokens * f.typ.Size()) // the lengths agree, and reading doesn't use the offsets
		} else if fault.IsStorageFailure(err) {
			return err
		}
	}
	isOffByFactorOfTwo := size > 0 && (size == 2*expected || expected == 2*size)
	if f.index == nil && isOffByFactorOfTwo { // datatrove doesn't store the type
		return f.Err(fault.Optionf("the file has %d bytes, but %s implies %d bytes for tokens of type %v; "+
			"correct Options.TokenType, or copy both files again if the type is right", size, index.Name, expected, f.typ))
	}
	return f.compareSize(size, index.Name, expected)
}

// compareSize returns an error if the file's size differs from expected. metadata names the header or index that
// declares the expected size.
func (f *tokenFile) compareSize(size int64, metadata string, expected int64) error {
	if size < expected {
		return f.Err(fault.Optionf("the file is truncated: it has only %d of %d bytes, according to %s; copy the data again", size, expected, metadata))
	} else if size > expected {
		return f.Err(fault.Optionf("the file has %d bytes, but %s declares %d, so the data is truncated or was overwritten; "+
			"copy or write the data again", size, metadata, expected))
	}
	return nil
}

// compareWithHeader returns an error if size, the file's actual size, differs from the size that its header implies.
func (f *tokenFile) compareWithHeader(size int64) error {
	return f.compareSize(size, "its header", int64(f.dataOffset+f.numTokens*f.typ.Size()))
}

// fairseqHeaderSize is the size of the header of fairseq's index. It has Megatron's magic string and layout, but neither
// a document count nor document boundaries.
const fairseqHeaderSize = megatronHeaderSize - 8

// sizeFromMegatronIndex returns the expected size of the token file, which is the end offset of the last sequence in
// the index. See forEachDocumentLength for the index layout.
func (f *tokenFile) sizeFromMegatronIndex(index io.ReaderAt, indexSize int64) (int64, error) {
	counts, err := readValueAt[struct{ Sequences, Documents uint64 }](index, 18)
	if err != nil || counts.Sequences == 0 {
		return 0, err
	}
	sequences, begin := int64(counts.Sequences), int64(megatronHeaderSize)
	switch {
	case counts.Sequences > uint64(indexSize):
		return 0, io.ErrUnexpectedEOF
	case indexSize == fairseqHeaderSize+12*sequences:
		begin = fairseqHeaderSize
	case max(counts.Documents, megatronHeaderSize+12*counts.Sequences+8*counts.Documents) > uint64(indexSize):
		return 0, io.ErrUnexpectedEOF
	}
	tokens, err := readValueAt[int32](index, begin+4*sequences-4)
	if err != nil {
		return 0, err
	}
	offset, err := readValueAt[int64](index, begin+12*sequences-8)
	return offset + int64(tokens)*int64(f.typ.Size()), err
}

// sizeFromDatatroveIndex returns the expected size of the token file, which is the end offset of the last document in
// the index.
func (f *tokenFile) sizeFromDatatroveIndex(index io.ReaderAt, indexSize int64) (int64, error) {
	if indexSize == 0 {
		return 0, nil
	} else if indexSize%8 != 0 {
		return 0, io.ErrUnexpectedEOF
	}
	tokens, err := readValueAt[int64](index, indexSize-8)
	return tokens * int64(f.typ.Size()), err
}

func readValueAt[T any](r io.ReaderAt, offset int64) (value T, err error) {
	err = binary.Read(io.NewSectionReader(r, offset, int64(binary.Size(value))), binary.LittleEndian, &value)
	return value, err
}

// checkSizeAgainstHeader returns an error if the file's size differs from the size that its .npy header implies. Reading
// could miss the mismatch, because it stops after the last complete row.
func (f *tokenFile) checkSizeAgainstHeader(ctx context.Context) error {
	expected := int64(f.dataOffset + f.numTokens*f.typ.Size())
	if f.Size == expected || format.TrimCompression(f.Name) != f.Name {
		return nil
	}
	r, size, err := f.Open(ctx) // f.Size may be the compressed size in an object store
	if err != nil {
		return err
	}
	return errors.Join(f.compareWithHeader(size), r.Close())
}
