package feed

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// resume handles Call.Resume. It restores the pipeline from the cursor c, and returns a JSON-encoded ResumeResult.
func (s *server) resume(c sampler.Cursor) ([]byte, error) {
	epoch, skip, err := s.pipeline.Resume(c)
	if err != nil {
		return nil, invalidRequest{errors.New(s.request.resumeErrorMessage(err))}
	}
	orderOf := func(epoch int) string { return s.pipeline.Cursor(batch.Step{Epoch: epoch}).Order }
	result := ResumeResult{Epoch: epoch, Skip: skip, Order: orderOf(0)}
	if !s.pipeline.HasStreams() && orderOf(epoch) != orderOf(epoch+1) {
		result.Order = orderOf(epoch + 1)
		result.OldFiles = &EpochTable{epoch, orderOf(epoch), s.pipeline.Sampler().Order.Len(), s.pipeline.Steps()}
	}
	result.Recorded = engine.ParseOrder(result.Order).Recorded
	return json.Marshal(result)
}

// compareFiles handles Call.CompareFiles.
func (s *server) compareFiles(savedOrder, currentOrder string) ([]byte, error) {
	for _, table := range s.pipeline.Tables() {
		if correction := fingerprint.OutdatedBy(savedOrder, table.Traits().Corrections); correction != "" {
			return json.Marshal(correction)
		}
	}
	saved, _, savedErr := fingerprint.Cut(savedOrder)
	current, _, currentErr := fingerprint.Cut(currentOrder)
	if err := cmp.Or(savedErr, currentErr); err != nil {
		return nil, invalidRequest{errors.New(StateErrorMessage(err))}
	}
	return json.Marshal(saved.Mismatch(current))
}

// checkMeanings handles Call.CheckMeanings.
func checkMeanings(savedOrder, currentOrder string) ([]byte, error) {
	saved, _, savedErr := fingerprint.Cut(savedOrder)
	current, _, currentErr := fingerprint.Cut(currentOrder)
	if err := cmp.Or(savedErr, currentErr, saved.CheckMeanings(current)); err != nil {
		return nil, invalidRequest{errors.New(StateErrorMessage(err))}
	}
	return json.Marshal(nil)
}

// resumeErrorMessage formats an error about an incompatible saved state for Python users. Python has no global batch
// size option, so if that size is the problem, the message explains how it is computed.
func (r *Request) resumeErrorMessage(err error) string {
	message := StateErrorMessage(err)
	switch {
	case fault.KindOf(err) != fault.BatchMismatch:
		return message
	case r.Accumulation > 1:
		return message + " (the global batch is batch_size * world_size * accumulation)"
	}
	return message + " (the global batch is batch_size * world_size)"
}

// StateErrorMessage rewords an error about a cursor for Python users, who know a cursor as the "saved state".
func StateErrorMessage(err error) string {
	message := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "pipeline: "), "sampler: ")
	return strings.NewReplacer("sampler: the saved state", "the saved state", "the cursor", "the saved state").Replace(message)
}
