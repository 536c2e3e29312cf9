package array

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// Tokens is the format of files that contain a flat sequence of token IDs:
//
//   - llm.c and modded-nanogpt files have a header of 256 int32 values, which holds a magic number, a version and the
//     token count.
//   - LitGPT files, and files from numpy.save with another extension than .npy, also have a header with the token
//     type and count.
//   - Megatron files come with an index file, which holds the token type and the document lengths.
//   - nanoGPT files have no metadata. They are named train.bin and val.bin.
//
// Tokens at the end of a file are dropped if they do not fill a row, even if the file then has no rows.
var Tokens = &format.Format{
	Name:                   "tokens",
	Version:                Version,
	Suffixes:               []string{".bin"},
	Open:                   openTokens,
	ReadsSiblings:          true,
	Companions:             func(name string) []string { return []string{megatronIndexName(name)} },
	ChecksRemoteCompanions: true,
	Takes:                  format.TakesTokens,
	DefaultTokens:          defaultTokens,
	Flat:                   format.Always,
}

// RawTokens is the format of the headerless token files that datatrove writes.
var RawTokens = &format.Format{
	Name:          "tokens",
	Version:       Version,
	Suffixes:      []string{".ds"},
	Open:          openTokens,
	ReadsSiblings: true,
	Companions:    func(name string) []string { return []string{datatroveIndexName(name)} },
	Takes:         format.TakesTokens,
	DefaultTokens: defaultTokens,
}

const defaultTokens = 1024

// megatronIndexName returns the name of the Megatron .idx file that belongs to the named token file.
func megatronIndexName(name string) string {
	name = format.TrimCompression(name)
	return strings.TrimSuffix(name, path.Ext(name)) + ".idx"
}

// tokenFile describes a file that contains a flat sequence of token IDs.
type tokenFile struct {
	*format.File
	typ           batch.Type
	needsByteSwap bool // whether the byte order differs from the host's
	dataOffset    int  // the file offset of the first token
	numTokens     int
	index         *format.File // the Megatron index file, or nil
	tokensPerRow  int
	hasLLMCHeader bool // whether the file starts with an llm.c header
}

func openTokens(ctx context.Context, notes note.Sink, set *format.Set) ([]format.Part, error) {
	files := make([]*tokenFile, len(set.Files))
	err := inflight.FromContext(ctx).For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) error {
		files[i] = &tokenFile{File: &format.File{File: set.Files[i]}, needsByteSwap: format.BigEndian}
		return files[i].readMetadata(ctx, notes, set.Options)
	})
	if err != nil {
		return nil, err
	}
	return tokenParts(ctx, notes, set, files)
}

// asTokenFiles reinterprets NumPy arrays as token files. It returns nil unless all arrays are one-dimensional and
// have the same integer type. keys holds each file's group key from parseNPYName, and is used to warn if the files
// could also be columns of one table.
func asTokenFiles(notes note.Sink, set *format.Set, arrays []array, keys []string) (files []*tokenFile) {
	for i, a := range arrays {
		isIntegerVector := a.hasIntegers() && len(a.Shape) == 0
		if !isIntegerVector || a.Type != arrays[0].Type {
			return nil
		}
		files = append(files, &tokenFile{
			File:          &format.File{File: set.Files[i]},
			typ:           a.Type,
			needsByteSwap: a.needsByteSwap,
			dataOffset:    a.dataOffset,
			numTokens:     a.rows,
		})
	}
	if i := 1 + slices.Index(keys[1:], keys[0]); i > 0 && arrays[i].rows == arrays[0].rows {
		notes.Warnf("files %s and %s are read as consecutive token files; "+
			"to read them as columns instead, omit %s", arrays[0].file, arrays[i].file, set.TokenOptions())
	}
	return files
}

// readMetadata determines the file's token type and token count, and checks them against its header or index.
func (f *tokenFile) readMetadata(ctx context.Context, notes note.Sink, opts format.Options) error {
	r, size, err := f.Open(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	head := make([]byte, min(size, 4096))
	if _, err := r.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return f.Err(err)
	}
	if err := f.readHeader(ctx, notes, head, opts); err != nil {
		return f.Err(err)
	} else if f.typ != 0 {
		return f.compareWithHeader(size)
	}
	if err := f.detectTokenType(ctx, head, opts.TokenType); err != nil {
		return f.Err(err)
	}
	f.numTokens = int(size) / f.typ.Size()
	if err := f.checkSizeAgainstIndex(ctx, size); err != nil {
		return err
	}
	if int(size)%f.typ.Size() != 0 {
		return f.Err(fault.Optionf("the file ends in the middle of a token of type %v, so it is truncated or has another type; "+
			"copy it again, or correct Options.TokenType", f.typ))
	}
	return nil
}

// tokenParts validates the token options, and returns the parts that read the given files. It skips files that are
// too short for one row, with a warning.
func tokenParts(ctx context.Context, notes note.Sink, set *format.Set, files []*tokenFile) ([]format.Part, error) {
	if err := checkNoAnnotations(files); err != nil {
		return nil, err
	}
	tokensPerRow := cmp.Or(set.Tokens, defaultTokens)
	isShort := func(f *tokenFile) bool {
		if set.Documents {
			return f.numTokens == 0 && f.index == nil
		}
		return f.numTokens < tokensPerRow
	}
	long := slices.DeleteFunc(slices.Clone(files), isShort)
	if err := checkTokenOptions(notes, set.Options, long); err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(files, isShort); i >= 0 {
		if len(long) == 0 && set.Shared == nil && !set.Mode.Streamed { // otherwise the dataset may have more files
			if !slices.ContainsFunc(files, func(f *tokenFile) bool { return f.numTokens > 0 }) {
				return nil, files[i].Err(fault.Optionf("the file has no tokens; copy or write it again"))
			}
			return nil, files[i].Err(fault.Optionf("the file has only %d tokens, but one row requires %d; reduce Options.Tokens",
				files[i].numTokens, tokensPerRow))
		}
		notes.Warnf("%s: skipping files that have too few tokens to fill one row (Options.Tokens)",
			format.SummarizeNames(files[i].Name, len(files)-len(long)))
	}
	mark, err := datasetMarker(ctx, notes, set, long)
	if err != nil {
		return nil, err
	}
	parts := make([][]format.Part, len(files))
	err = inflight.FromContext(ctx).For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) (err error) {
		if isShort(files[i]) {
			return nil
		}
		files[i].tokensPerRow = tokensPerRow
		if set.Documents {
			parts[i], err = files[i].documentParts(ctx, mark)
		} else {
			parts[i], err = files[i].fixedLengthParts(set)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	dropped, total := 0, 0
	for _, f := range long {
		dropped, total = dropped+f.numTokens%tokensPerRow, total+f.numTokens
	}
	if dropped > 0 && !set.Documents {
		notes.Warnf("%s: dropping %d of %d tokens at the ends of files, "+
			"because they do not fill a complete row of %d tokens (Options.Tokens)",
			format.SummarizeNames(long[0].Name, len(long)), dropped, total, tokensPerRow)
	}
	return set.Concat(parts), nil
}

// fixedLengthParts returns parts that split the file into rows of exactly f.tokensPerRow tokens.
func (f *tokenFile) fixedLengthParts(set *format.Set) ([]format.Part, error) {
	rows := f.numTokens / f.tokensPerRow
	a := array{
		Field:         batch.Field{Name: format.TokenColumn, Type: f.typ, Shape: []int{f.tokensPerRow}},
		file:          f.Name,
		rows:          rows,
		needsByteSwap: f.needsByteSwap,
		dataOffset:    f.dataOffset,
		open: func(ctx context.Context) (io.ReadCloser, error) {
			in, err := f.openTokenData(ctx)
			if err != nil {
				return nil, err
			}
			return format.ReadCloser(io.LimitReader(in, int64(rows*f.tokensPerRow*f.typ.Size())), in), nil
		},
	}
	a.enableRangeReads(f.File, f.dataOffset+f.numTokens*f.typ.Size())
	parts, err := splitIntoParts(set, []array{a})
	for i := 0; i < len(parts) && a.seekableFile != nil && !f.needsByteSwap; i++ {
		parts[i].Raw = &ipcfile.Raw{File: f.File.File, Field: a.Field, Offset: f.dataOffset, Rows: rows}
	}
	return parts, err
}

// detectTokenType sets f.typ for a file without a header from its Megatron index. If there is none, it uses the
// user-specified typ, or assumes uint16 for nanoGPT's file names.
func (f *tokenFile) detectTokenType(ctx context.Context, head []byte, typ batch.Type) (err error) {
	if err := f.checkRawNPY(head, typ != 0); err != nil {
		return err
	}
	name := path.Base(format.TrimCompression(f.Name))
	f.index, err = f.Sibling(ctx, megatronIndexName(name))
	switch {
	case err == nil:
		index, err := format.Head(ctx, f.index.File)
		if err != nil {
			return err
		}
		if len(index) < megatronHeaderSize && format.MatchesMagic(bytes.NewReader(index), "MMIDIDX") {
			return fmt.Errorf("index file %s is truncated (only %d bytes); copy it again", f.index.Name, len(index))
		}
		hasHeader := len(index) >= megatronHeaderSize && bytes.HasPrefix(index, []byte("MMIDIDX\x00\x00\x01"))
		if !hasHeader || tokenTypesByCode[index[17]] == 0 {
			return fmt.Errorf("%s is not a valid Megatron index file", f.index.Name)
		}
		f.typ = tokenTypesByCode[index[17]]
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case typ != 0:
		f.typ = typ
		return nil
	case len(head) == 0:
		f.typ = batch.Uint16 // any type will do, since an empty file is skipped
		return nil
	case len(head) < llmcHeaderSize && hasLLMCMagic(head):
		return errors.New("the file is truncated: its llm.c header is incomplete; copy it again")
	case name != "train.bin" && name != "val.bin" && name != "test.bin":
		if len(head) >= 1024 && bytes.Count(head, []byte{0}) == len(head) {
			return fault.Optionf("the file starts with %d zero bytes and may be an incomplete download; "+
				"copy it again, or set Options.TokenType if the zeros are valid tokens", len(head))
		}
		return fault.Optionf("cannot determine the data type of a file without a header or index; " +
			"if the file contains tokens, set Options.TokenType")
	}
	for high := head; ; high = high[4:] { // in uint32 data, the high bits of every 4-byte word are zero
		if len(high) < 4 {
			return fault.Optionf("the tokens appear to be uint32 rather than the default uint16; set Options.TokenType explicitly")
		}
		if high[2] > 3 || high[3] > 0 {
			f.typ = batch.Uint16
			return nil
		}
	}
}

// openTokenData opens the file, and returns a reader positioned at the first token.
func (f *tokenFile) openTokenData(ctx context.Context) (io.ReadCloser, error) {
	in, err := f.OpenSequential(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, in, int64(f.dataOffset)); err != nil {
		return nil, errors.Join(f.Err(format.ExplainEOF(err)), in.Close())
	}
	return in, nil
}
