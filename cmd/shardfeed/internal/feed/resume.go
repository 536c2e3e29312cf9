package feed

import (
	"encoding/json"
	"errors"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// resume returns the result of Call.Resume.
func (s *server) resume(c sampler.Cursor) ([]byte, error) {
	epoch, skip, err := s.pipeline.Resume(c)
	if err != nil {
		return nil, invalidRequest{errors.New(s.request.refusal(err))}
	}
	order := s.pipeline.Cursor(batch.Step{}).Order
	return json.Marshal(Resumed{Epoch: epoch, Skip: skip, Order: order, Recorded: pipeline.ParseOrder(order).Recorded})
}

// refusal returns the message for a state that doesn't fit. Python has no option for the global batch,
// so the message says which options make it.
func (r *Request) refusal(err error) string {
	message := AboutState(err)
	switch {
	case fault.KindOf(err) != fault.OtherBatch:
		return message
	case r.Accumulation > 1:
		return message + " (the global batch is batch_size * world_size * accumulation)"
	}
	return message + " (the global batch is batch_size * world_size)"
}

// AboutState returns the message of an error about a cursor in the words of Python, which calls that a state.
func AboutState(err error) string {
	message := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "pipeline: "), "sampler: ")
	return strings.NewReplacer("sampler: the saved state", "the saved state", "the cursor", "the saved state").Replace(message)
}
