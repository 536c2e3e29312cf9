package loop

import (
	"bytes"
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/ordering"
	"github.com/shardfeed/shardfeed/sampler"
)

// streamPipeline is the subset of pipeline.Pipeline's methods that Train uses to support streams.
type streamPipeline interface {
	HasStreams() bool
	Endless() bool
	Seek(epoch, skip int)
	Cursor(after batch.Step) sampler.Cursor
}

func hasStreams(data any) bool {
	s, ok := data.(streamPipeline)
	return ok && s.HasStreams()
}

// gatherCursor returns the run's current position in the data. For streams, it includes the read positions
// (bookmarks) of every rank, so all ranks must call it.
func (t *training) gatherCursor(ctx context.Context) (sampler.Cursor, error) {
	at := t.position
	if !hasStreams(t.Data) {
		return at, nil
	}
	localCursor := t.Data.(streamPipeline).Cursor(batch.Step{Epoch: at.Epoch, Index: at.Step - 1})
	all, err := t.group.AllGather(ctx, []byte(localCursor.Bookmarks))
	at.Bookmarks = ordering.JoinBookmarks(at.Bookmarks, string(bytes.Join(all, []byte(" "))))
	return at, err
}
