package feed

import (
	"context"
	"encoding/json"
	"runtime"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed/rows"
	"github.com/shardfeed/shardfeed/internal/base/parallel"
)

// DeferredJPEG locates the input and output of one rows.DecodeDeferredJPEG call in shared memory.
type DeferredJPEG struct {
	Input, Output ByteRange
	Fresh         bool // true if the pages of Output have not been allocated yet
}

// decodeJPEGs decodes the given files into shared memory, in parallel. It returns a JSON list with one error message
// per file, where "" means success.
func (s *imageServer) decodeJPEGs(files []DeferredJPEG) (_ [][]byte, err error) {
	inputs := make([][]byte, len(files))
	outputs := make([][]byte, len(files))
	for i, p := range files {
		if inputs[i], err = s.resolveRange(p.Input); err != nil {
			return nil, err
		}
		if outputs[i], err = s.resolveRange(p.Output); err != nil {
			return nil, err
		}
	}
	decode := func(i int) (err error) {
		defer recoverInto(&err)
		if files[i].Fresh {
			prefault(outputs[i])
		}
		return rows.DecodeDeferredJPEG(outputs[i], inputs[i])
	}
	failures := make([]string, len(files))
	_ = parallel.For(context.Background(), len(files), runtime.GOMAXPROCS(0), func(_ context.Context, i int) error {
		if err := decode(i); err != nil {
			failures[i] = truncate(err.Error())
		}
		return nil
	})
	text, err := json.Marshal(failures)
	return [][]byte{text}, err
}
