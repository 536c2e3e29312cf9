package format

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
)

// tokens is the format of files that have only the tokens of texts, one after the other:
//
//   - those of llm.c and modded-nanogpt have a header of 256 int32: a magic, a version and
//     the number of tokens.
//   - those of Megatron have an index beside them, which has the type of the tokens and the
//     lengths of the documents.
//   - those of nanoGPT have nothing else. They are called train.bin and val.bin.
//
// The last tokens of a file are left out if they don't fill a row.
var tokens = Format{
	Name:     "tokens",
	Suffixes: []string{".bin"},
	Open:     eachFile(openTokens),
}

// rawTokens are tokens without a header, as datatrove writes them.
var rawTokens = Format{Name: "tokens", Suffixes: []string{".ds"}, Open: tokens.Open}

// tokenFile is a file of tokens.
type tokenFile struct {
	*File
	typ   batch.Type
	begin int // of the tokens
	count int
	index *File // of Megatron, or nil
	row   int   // the number of tokens in a row
}

func openTokens(ctx context.Context, in *File, opts Options) ([]Part, error) {
	r, size, err := in.Open(ctx)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	head := make([]byte, min(size, 4096))
	if _, err := r.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, in.wrong(err)
	}
	f := tokenFile{File: in, row: cmp.Or(opts.Tokens, 1024)}
	if opts.EndOfText != 0 && !opts.Documents {
		return nil, errors.New("the token that ends documents matters only if rows end with them: set Options.Documents as well")
	}
	if f.row < 1 || f.row > maxBlock/8 {
		return nil, fmt.Errorf("%d tokens in a row: give a number from 1 to %d", f.row, maxBlock/8)
	}
	if err := f.findType(ctx, head, int(size), opts.TokenType); err != nil {
		return nil, in.wrong(err)
	}
	if f.count = (int(size) - f.begin) / f.typ.Size(); f.begin > 0 && f.count != int(binary.LittleEndian.Uint32(head[8:])) {
		return nil, in.wrong(fmt.Errorf("it has %d tokens, and %d by its header: copy it again", f.count, binary.LittleEndian.Uint32(head[8:])))
	}
	if opts.Documents {
		return f.documents(ctx, opts.EndOfText)
	}
	if f.count < f.row {
		return nil, in.wrong(fmt.Errorf("it has %d tokens, fewer than a row of %d: choose shorter rows (Options.Tokens)", f.count, f.row))
	}
	rows := f.count / f.row
	part, err := sideBySide([]array{{
		Field: batch.Field{Name: "tokens", Type: f.typ, Shape: []int{f.row}}, file: in.Name, rows: rows, swapped: bigEndian,
		open: func(ctx context.Context) (io.ReadCloser, error) {
			in, err := f.stream(ctx)
			if err != nil {
				return nil, err
			}
			return &stream{io.LimitReader(in, int64(rows*f.row*f.typ.Size())), []func() error{in.Close}, nil}, nil
		},
	}})
	return []Part{part}, err
}

// bigEndian says whether this machine has the other byte order than token files.
var bigEndian = binary.NativeEndian.Uint16([]byte{0, 1}) == 1

// findType finds the type of the tokens, and where they begin.
func (f *tokenFile) findType(ctx context.Context, head []byte, size int, typ batch.Type) (err error) {
	if len(head) >= 1024 {
		switch binary.LittleEndian.Uint64(head) {
		case 20240520 | 1<<32:
			f.typ, f.begin = batch.Uint16, 1024
			return nil
		case 20240801 | 7<<32:
			f.typ, f.begin = batch.Uint32, 1024
			return nil
		}
	}
	name := path.Base(uncompressed(f.Name))
	switch f.index, err = f.Beside(ctx, strings.TrimSuffix(name, path.Ext(name))+".idx"); {
	case err == nil:
		index, err := Head(ctx, f.index.File)
		if err != nil {
			return err
		}
		types := []batch.Type{1: batch.Uint8, 2: batch.Int8, 3: batch.Int16, 4: batch.Int32, 5: batch.Int64, 8: batch.Uint16}
		if len(index) < 34 || !bytes.HasPrefix(index, []byte("MMIDIDX\x00\x00\x01")) || int(index[17]) >= len(types) || types[index[17]] == 0 {
			return fmt.Errorf("%s beside it is not an index of Megatron", f.index.Name)
		}
		f.typ = types[index[17]]
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case typ != 0:
		f.typ = typ
		return nil
	case name != "train.bin" && name != "val.bin" && name != "test.bin":
		return errors.New("it says nothing about its content: if it has tokens, say of which type (Options.TokenType)")
	}
	for high := head; ; high = high[4:] { // uint32 has zeros where uint16 has none
		if len(high) < 4 {
			return errors.New("its tokens look like uint32: say which type they have (Options.TokenType)")
		}
		if high[2] > 3 || high[3] > 0 {
			f.typ = batch.Uint16
			return nil
		}
	}
}

// stream returns a reader of the tokens.
func (f *tokenFile) stream(ctx context.Context) (io.ReadCloser, error) {
	in, err := f.Stream(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, in, int64(f.begin)); err != nil {
		return nil, errors.Join(f.wrong(short(err)), in.Close())
	}
	return in, nil
}
