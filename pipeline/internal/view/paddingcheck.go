package view

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
)

// paddingCheck detects documents that were already padded by the tokenizer, whose padding would be packed as
// tokens. Only the attention mask shows this reliably, but packing does not read that column. So the check looks
// for documents that begin or end with a repeated token, and reads the mask once for each such token.
type paddingCheck struct {
	minRepeats int // the number of repeats that makes a document suspicious

	mu    sync.Mutex
	tried []string // the bytes of each token whose mask has been read already
}

// maxPaddingTokens limits the number of distinct tokens for which a mask is read.
const maxPaddingTokens = 8

const paddingAdvice = `tokenize without padding, or exclude the padding from the labels by setting Packing.LossMask to ` +
	`"attention_mask"`

// newPaddingCheck returns the check for a table. It returns nil if the table has no attention mask, or if that mask
// already excludes the padding from the loss.
func newPaddingCheck(t *table) *paddingCheck {
	i := columnIndex(t.Columns(), attentionMask)
	switch {
	case i < 0 || !isList(asNumbers(t.Columns()[i])) || t.lossMask == attentionMask:
		return nil
	case t.Remote(): // a false alarm may download a shard again
		return &paddingCheck{minRepeats: 8}
	}
	return &paddingCheck{minRepeats: 2}
}

// warnOfPadding warns if the documents of a step are padded.
func (r *Reader) warnOfPadding(ctx context.Context, g *gather) {
	if r.warned.Done("padding") || !slices.ContainsFunc(g.tables, func(t *table) bool { return t.padding != nil }) {
		return
	}
	tokens := g.column(idsColumn)
	for _, ref := range g.refs {
		t := g.tables[ref.table]
		if t.padding == nil {
			continue
		}
		document, _ := tokens[ref.table].row(ref.row)
		if !t.padding.tryRepeatedToken(document, tokens[ref.table].itemBytes) {
			continue
		}
		if row := g.tableRow(&ref); t.isPadded(ctx, row) {
			r.warned.Do("padding", func() {
				t.opts.Warn(fmt.Sprintf("%s: some rows, such as row %d, are padded (attention_mask contains zeros), "+
					"and packing treats the padding as tokens; %s", t.name, row, paddingAdvice))
			})
			return
		}
	}
}

// tryRepeatedToken reports whether a document begins or ends with repeats of a token that is not in c.tried.
// If so, it adds the token to c.tried, so that the mask is read only once for each token.
func (c *paddingCheck) tryRepeatedToken(document []byte, tokenBytes int) bool {
	edgeBytes := c.minRepeats * tokenBytes
	if len(document) < edgeBytes {
		return false
	}
	prefix, suffix := document[:edgeBytes], document[len(document)-edgeBytes:]
	for _, edge := range [2][]byte{suffix, prefix} {
		// All tokens are the same if the edge equals itself shifted by one token.
		repeatsOneToken := bytes.Equal(edge[tokenBytes:], edge[:edgeBytes-tokenBytes])
		if repeatsOneToken && c.try(string(edge[:tokenBytes])) {
			return true
		}
	}
	return false
}

// try adds a token to c.tried. It returns false if the token is already there, or if the list is full.
func (c *paddingCheck) try(token string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.tried) == maxPaddingTokens || slices.Contains(c.tried, token) {
		return false
	}
	c.tried = append(c.tried, token)
	return true
}

// isPadded reports whether the attention mask of a row contains a 0. Errors are ignored, because an unreadable
// mask should not stop packing.
func (t *table) isPadded(ctx context.Context, row int) bool {
	masks, err := t.openLists(attentionMask)
	if err != nil {
		return false
	}
	defer masks.Close()
	b, err := masks.Read(ctx, batch.Step{Samples: []int{row}})
	if err != nil {
		return false
	}
	defer b.Release()
	return hasZero(b.Column(attentionMask))
}
