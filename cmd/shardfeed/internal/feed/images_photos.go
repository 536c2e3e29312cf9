package feed

import (
	"context"
	"encoding/json"
	"runtime"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
)

// DeferredJPEG locates the input and output of one rows.DecodeDeferredJPEG call in shared memory.
type Photo struct {
	Input, Output ByteRange
	Fresh         bool // true if the pages of Output have not been allocated yet
}

// decodeJPEGs decodes the given files into shared memory, in parallel. It returns a JSON list with one error message
// per file, where "" means success.
func (s *imageServer) decodePhotos(photos []Photo) (_ [][]byte, err error) {
	inputs := make([][]byte, len(photos))
	outputs := make([][]byte, len(photos))
	for i, p := range photos {
		if inputs[i], err = s.bytesOf(p.Input); err != nil {
			return nil, err
		}
		if outputs[i], err = s.bytesOf(p.Output); err != nil {
			return nil, err
		}
	}
	decode := func(i int) (err error) {
		defer recoverInto(&err)
		if photos[i].Fresh {
			populate(outputs[i])
		}
		return rows.DecodePhoto(outputs[i], inputs[i])
	}
	failures := make([]string, len(photos))
	_ = parallel.For(context.Background(), len(photos), runtime.GOMAXPROCS(0), func(_ context.Context, i int) error {
		if err := decode(i); err != nil {
			failures[i] = truncated(err.Error())
		}
		return nil
	})
	text, err := json.Marshal(failures)
	return [][]byte{text}, err
}
