package array

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// documentParts returns a single part with one row per document. A document longer than f.tokensPerRow is split into
// several rows. The document boundaries come from the Megatron index if there is one, and otherwise from the
// separator token mark.
func (f *tokenFile) documentParts(ctx context.Context, mark marker) ([]format.Part, error) {
	p := format.Part{
		Name:    f.Name,
		Rows:    -1,
		Bytes:   int64(f.numTokens * f.typ.Size()),
		Columns: []format.Column{format.NumberColumn(format.TokenColumn, f.typ, -1)},
	}
	each := func(ctx context.Context, in *bufio.Reader, use func(row []byte) error) error {
		return f.splitAtMarker(in, mark, use)
	}
	if f.index != nil {
		p.Rows = 0
		err := f.forEachDocumentLength(ctx, func(tokens int) error {
			p.Rows += (tokens + f.tokensPerRow - 1) / f.tokensPerRow
			return nil
		})
		if err != nil {
			return nil, err
		}
		each = f.splitByIndex
	}
	p.Read = func(ctx context.Context, _ note.Sink, write func([]format.Column) error) error {
		in, err := f.openTokenData(ctx)
		if err != nil {
			return err
		}
		defer in.Close()
		rows := format.NewRows(f.Name, write)
		err = each(ctx, bufio.NewReaderSize(in, 1<<16), func(row []byte) error {
			if rows.Len() == 0 && ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if f.needsByteSwap {
				format.SwapBytes(row, f.typ.Size())
			}
			if err := rows.Set(format.TokenColumn, batch.Column{Field: batch.Field{Type: f.typ, Shape: format.Ragged}, Rows: 1, Data: row}); err != nil {
				return err
			}
			return rows.End()
		})
		if err != nil {
			return err
		}
		return rows.Flush()
	}
	return []format.Part{p}, nil
}

// splitAtMarker splits the token stream into documents at the separator token mark, and calls emit with each row. A
// document longer than f.tokensPerRow yields several rows.
func (f *tokenFile) splitAtMarker(in *bufio.Reader, mark marker, emit func(row []byte) error) error {
	size := f.typ.Size()
	row, end := make([]byte, 0, f.tokensPerRow*size), mark.encodeFor(f)
	found := false
	for range f.numTokens {
		token, err := in.Peek(size)
		if err != nil {
			return f.Err(format.ExplainEOF(err))
		}
		isMarker := string(token) == string(end)
		found = found || isMarker
		if isMarker && mark.startsDocument && len(row) > 0 {
			if err := emit(row); err != nil {
				return err
			}
			row = row[:0]
		}
		row = append(row, token...)
		if _, err := in.Discard(size); err != nil {
			return f.Err(err)
		}
		if isMarker && !mark.startsDocument || len(row) == cap(row) {
			if err := emit(row); err != nil {
				return err
			}
			row = row[:0]
		}
	}
	if !found {
		return f.Err(fault.Optionf("end-of-text token %d not found in the file; "+
			"set Options.EndOfText to the token that separates documents", mark.token))
	}
	if len(row) > 0 {
		return emit(row)
	}
	return nil
}

// splitByIndex splits the token stream into documents, using the lengths in the Megatron index, and calls emit with
// each row. A document longer than f.tokensPerRow yields several rows.
func (f *tokenFile) splitByIndex(ctx context.Context, in *bufio.Reader, emit func(row []byte) error) error {
	row := make([]byte, f.tokensPerRow*f.typ.Size())
	return f.forEachDocumentLength(ctx, func(tokens int) error {
		for ; tokens > 0; tokens -= f.tokensPerRow {
			part := row[:min(tokens, f.tokensPerRow)*f.typ.Size()]
			if _, err := io.ReadFull(in, part); err != nil {
				return f.Err(format.ExplainEOF(err))
			}
			if err := emit(part); err != nil {
				return err
			}
		}
		return nil
	})
}

// megatronHeaderSize is the size of a Megatron index's header in bytes. The header ends with the sequence count and
// the document count, both uint64.
const megatronHeaderSize = 34

// forEachDocumentLength calls visit with the token count of each document in the Megatron index.
//
// A document consists of consecutive sequences. After its header, the index contains three arrays: the token count of
// each sequence (int32), the byte offset of each sequence (int64), and the document boundaries as sequence numbers
// (int64), starting with 0.
func (f *tokenFile) forEachDocumentLength(ctx context.Context, visit func(tokens int) error) error {
	open := func(at int64) (*bufio.Reader, io.Closer, error) {
		in, err := f.index.OpenSequential(ctx)
		if err != nil {
			return nil, nil, err
		}
		if _, err := io.CopyN(io.Discard, in, at); err != nil {
			return nil, nil, errors.Join(f.index.Err(format.ExplainEOF(err)), in.Close())
		}
		return bufio.NewReaderSize(in, 1<<16), in, nil
	}
	head, err := format.Head(ctx, f.index.File)
	if err != nil {
		return err
	}
	sequences, documents := int64(binary.LittleEndian.Uint64(head[18:])), int64(binary.LittleEndian.Uint64(head[26:]))
	if sequences < 0 || sequences > 1<<40 {
		return f.index.Err(fmt.Errorf("invalid sequence count %d in the Megatron index", sequences))
	}
	sizes, first, err := open(megatronHeaderSize)
	if err != nil {
		return err
	}
	defer first.Close()
	ends, second, err := open(megatronHeaderSize + 12*sequences)
	if err != nil {
		return err
	}
	defer second.Close()
	total := 0
	for document, at := int64(0), int64(0); document < documents; document++ {
		var end, tokens [8]byte
		if _, err := io.ReadFull(ends, end[:]); err != nil {
			return f.index.Err(format.ExplainEOF(err))
		}
		length := 0
		for ; at < int64(binary.LittleEndian.Uint64(end[:])); at++ {
			if _, err := io.ReadFull(sizes, tokens[:4]); fault.IsStorageFailure(err) {
				return f.index.Err(err)
			} else if err != nil || at == sequences {
				return f.index.Err(errors.New("the Megatron index is corrupt: a document ends after the last sequence; " +
					"regenerate the index"))
			}
			length += int(binary.LittleEndian.Uint32(tokens[:4]))
		}
		total += length
		if total > f.numTokens {
			break
		}
		if err := visit(length); err != nil {
			return err
		}
	}
	if total > f.numTokens {
		return f.Err(fmt.Errorf("the file may be truncated: it has %d tokens, but index %s lists more; copy both files again",
			f.numTokens, f.index.Name))
	}
	if total != f.numTokens {
		return f.Err(fmt.Errorf("the file has %d tokens, but index %s lists fewer; copy both files again", f.numTokens, f.index.Name))
	}
	return nil
}
