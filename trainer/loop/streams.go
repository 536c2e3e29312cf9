package loop

import (
	"bytes"
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

func hasStreams(data any) bool {
	p, ok := handle.EngineOf(data)
	return ok && p.HasStreams()
}

func isEndless(data any) bool {
	p, ok := seekerOf(data)
	return ok && p.Endless()
}

// gatherCursor returns the run's current position in the data. For streams, it includes the read positions
// (bookmarks) of every rank, so all ranks must call it.
func (t *training) gatherCursor(ctx context.Context) (sampler.Cursor, error) {
	at := t.position
	p, ok := seekerOf(t.Data)
	if !ok || !hasStreams(t.Data) {
		return at, nil
	}
	localCursor := p.Cursor(batch.Step{Epoch: at.Epoch, Index: at.Step - 1})
	all, err := t.group.AllGather(ctx, []byte(localCursor.Bookmarks))
	at.Bookmarks = ordering.JoinBookmarks(at.Bookmarks, string(bytes.Join(all, []byte(" "))))
	return at, err
}
