package array

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// The first 8 bytes of llm.c's header: a magic number and a version.
const (
	llmcUint16 = 20240520 | 1<<32
	llmcUint32 = 20240801 | 7<<32
)

const llmcHeaderSize = 1024

// LitGPT's header consists of a magic string, a version (uint64), a type code (uint8) and the token count (uint64).
const (
	litGPTMagic      = "LITPKDS"
	litGPTHeaderSize = 24
)

// tokenTypesByCode contains the integer types of Megatron's index and LitGPT's header.
var tokenTypesByCode = [256]batch.Type{1: batch.Uint8, 2: batch.Int8, 3: batch.Int16, 4: batch.Int32, 5: batch.Int64, 8: batch.Uint16}

// hasLLMCMagic reports whether a file begins with the magic number of llm.c's header.
func hasLLMCMagic(head []byte) bool {
	if len(head) < 4 {
		return false
	}
	magic := binary.LittleEndian.Uint32(head)
	return magic == llmcUint16%(1<<32) || magic == llmcUint32%(1<<32)
}

// readHeader sets the type, offset and count of the tokens from head, the first bytes of the file. It leaves f.typ
// zero if the file has no header.
func (f *tokenFile) readHeader(ctx context.Context, notes note.Sink, head []byte, opts format.Options) (err error) {
	switch {
	case len(head) >= llmcHeaderSize && hasLLMCMagic(head):
		f.readLLMCHeader(head)
		return nil
	case NPY.Sniff(head) && NPY.HasSuffix(f.Name):
		return errors.New("the file has a .npy header, but other files in the dataset do not; open them separately")
	case NPY.Sniff(head):
		err = f.readNumPyHeader(ctx, head, opts)
	case bytes.HasPrefix(head, []byte(litGPTMagic)):
		err = f.readLitGPTHeader(head)
	default:
		return nil
	}
	if err == nil && opts.Choice.TrustsIndex {
		return errors.New("the index was built by an earlier release, which counted the file's header as tokens; build the index again")
	}
	notes.Correct(correction.TokenHeader)
	return err
}

func (f *tokenFile) readLLMCHeader(head []byte) {
	switch binary.LittleEndian.Uint64(head) {
	case llmcUint16:
		f.typ = batch.Uint16
	case llmcUint32:
		f.typ = batch.Uint32
	default:
		return
	}
	f.dataOffset, f.numTokens, f.hasLLMCHeader = llmcHeaderSize, int(binary.LittleEndian.Uint32(head[8:])), true
}

func (f *tokenFile) readLitGPTHeader(head []byte) error {
	if len(head) < litGPTHeaderSize {
		return errors.New("the file is truncated: its LitGPT header is incomplete; copy it again")
	}
	version, code, count := binary.LittleEndian.Uint64(head[7:]), head[15], binary.LittleEndian.Uint64(head[16:])
	if version != 1 || tokenTypesByCode[code] == 0 || count > 1<<48 {
		return fmt.Errorf("the LitGPT header is corrupt or unsupported: it declares version %d, type code %d and %d tokens; "+
			"write the file again with integer tokens", version, code, count)
	}
	f.typ, f.dataOffset, f.numTokens = tokenTypesByCode[code], litGPTHeaderSize, int(count)
	return nil
}

// readNumPyHeader reads the header of a file that numpy.save has written under another extension, such as train.bin.
func (f *tokenFile) readNumPyHeader(ctx context.Context, head []byte, opts format.Options) error {
	a, err := readNPYHeader(ctx, "NumPy header", format.TokenColumn, func(context.Context) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(head)), nil
	})
	if err != nil {
		return err
	}
	const advice = "change the file extension to .npy"
	switch {
	case !a.hasIntegers() || len(a.Shape) > 1 || len(a.Shape) == 1 && a.isFortranOrder:
		return fault.Optionf("the file has a NumPy header, and its array is not a sequence of integer tokens; %s", advice)
	case len(a.Shape) == 1 && a.Shape[0] != opts.Tokens && (opts.Tokens != 0 || a.Shape[0] != defaultTokens):
		return fault.Optionf("the file's NumPy header declares rows of %d tokens; set Options.Tokens to %[1]d, or %s", a.Shape[0], advice)
	}
	f.typ, f.needsByteSwap, f.dataOffset, f.numTokens = a.Type, a.needsByteSwap, a.dataOffset, a.rows*a.Values()
	return nil
}

// hasIntegers reports whether the items of the array are plain integers.
func (a array) hasIntegers() bool {
	return a.kind == ipcfile.Number && a.Type <= batch.Uint64
}
