package text

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

func TestStalledReadsDoNotBlockOtherPipelines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalling := ParallelDecoder{Next: func(ctx context.Context) (*Segment, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		empty := ParallelDecoder{Next: func(ctx context.Context) (*Segment, error) {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			return nil, io.EOF
		}}
		stalled, _ := inflight.With(t.Context())
		for range Workers(t.Context()) {
			go stalling.Read(stalled, note.Discard, nil)
		}
		synctest.Wait()

		other, _ := inflight.With(t.Context())
		if err := empty.Read(other, note.Discard, nil); err != nil {
			t.Errorf("in another pipeline: %v", err)
		}
		same, cancel := context.WithTimeout(stalled, time.Second)
		defer cancel()
		if err := empty.Read(same, note.Discard, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("in the same pipeline: %v, want a wait until the deadline", err)
		}
	})
}
