package array

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// checkTokenOptions returns an error for invalid token options. It warns about options that have no effect because a
// file's header or index overrides them.
func checkTokenOptions(notes note.Sink, o format.Options, files []*tokenFile) error {
	switch {
	case (o.EndOfText != 0 || o.Marker != "") && !o.Documents:
		return fault.Optionf("setting Options.EndOfText or Options.Marker requires Options.Documents")
	case o.Tokens < 0 || o.Tokens > format.MaxBlockBytes/8:
		return fmt.Errorf("invalid number of tokens per row %d: must be between 1 and %d", o.Tokens, format.MaxBlockBytes/8)
	case o.Marker != "" && o.Marker != "first" && o.Marker != "last":
		return fault.Optionf("invalid Options.Marker %q: must be first or last", o.Marker)
	}
	if i := slices.IndexFunc(files, func(f *tokenFile) bool { return o.TokenType != 0 && f.typ != o.TokenType }); i >= 0 {
		notes.Warnf("the header or index of %s specifies token type %v, so Options.TokenType has no effect",
			files[i].Name, files[i].typ)
	}
	hasIndex := len(files) > 0 && files[0].index != nil
	hasMarkerOption := o.EndOfText != 0 || o.Marker != ""
	if hasIndex && hasMarkerOption {
		notes.Warn(files[0].index.Name + " defines the document boundaries, " +
			"so Options.EndOfText and Options.Marker have no effect on its token file")
	}
	for _, f := range files {
		sign := 0 // the number of sign bits
		if f.typ <= batch.Int64 {
			sign = 1
		}
		if high := o.EndOfText >> (8*f.typ.Size() - sign); f.index == nil && high != 0 && high != -sign {
			return f.Err(fault.Optionf("token type %v cannot represent end-of-text token %d; "+
				"check Options.EndOfText and Options.TokenType", f.typ, o.EndOfText))
		}
	}
	return nil
}

// marker is the token that separates documents.
type marker struct {
	token          int
	startsDocument bool // whether the token starts a document instead of ending one
}

// encodeFor returns the marker token as bytes, in the integer type and byte order of f.
func (m marker) encodeFor(f *tokenFile) []byte {
	token := binary.LittleEndian.AppendUint64(nil, uint64(m.token))[:f.typ.Size()]
	if f.needsByteSwap != format.BigEndian {
		slices.Reverse(token)
	}
	return token
}

// detectMarker returns the document separator token, and decides whether it starts or ends a document. Options.Marker
// takes precedence. Otherwise the token starts documents if the data begins with it but does not end with it. For
// llm.c files, which may begin in the middle of a document, only the end is checked.
func detectMarker(ctx context.Context, notes note.Sink, o format.Options, files []*tokenFile) (marker, error) {
	m := marker{o.EndOfText, o.Marker == "first"}
	if len(files) == 0 {
		return m, nil
	}
	first := files[0]
	last := files[len(files)-1]
	needsDetection := o.Documents && o.Marker == "" && first.index == nil
	if !needsDetection || first.numTokens == 0 || last.numTokens == 0 {
		return m, nil
	}
	if begins, err := m.occursAt(ctx, first, 0); err != nil || !begins && !first.hasLLMCHeader {
		return m, err
	}
	ends, err := m.occursAt(ctx, last, last.numTokens-1)
	m.startsDocument = !ends
	if m.startsDocument && err == nil {
		notes.Warnf(`%s: token %d seems to begin each document, so it is placed at the start of rows; `+
			`set Options.Marker to "first" to confirm, or to "last" to place it at the end`, first.Name, m.token)
	}
	return m, err
}

// occursAt reports whether the i-th token of f is the marker token.
func (m marker) occursAt(ctx context.Context, f *tokenFile, i int) (bool, error) {
	r, _, err := f.Open(ctx)
	if err != nil {
		return false, err
	}
	defer r.Close()
	token := make([]byte, f.typ.Size())
	if n, err := r.ReadAt(token, int64(f.dataOffset+i*len(token))); n < len(token) {
		return false, f.Err(format.ExplainEOF(err))
	}
	return bytes.Equal(token, m.encodeFor(f)), nil
}

// datasetMarker returns the document separator for the whole dataset. If s covers only a subset of the files, it uses
// the earlier result in s.Shared. Otherwise it calls detectMarker, and saves the result in s.Learned if that is set.
func datasetMarker(ctx context.Context, notes note.Sink, s *format.Set, files []*tokenFile) (marker, error) {
	if s.Shared != nil {
		return marker{s.EndOfText, s.Shared.MarkerFirst}, nil
	}
	m, err := detectMarker(ctx, notes, s.Options, files)
	if s.Learned != nil {
		s.Learned.Tokens, s.Learned.MarkerFirst = true, m.startsDocument
	}
	return m, err
}
