package results

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// Group connects the ranks of a job. Every trainer.Group implements it, such as the one that package
// trainer/ranks/local provides for the processes of shardfeed launch.
type Group interface {
	Rank() int
	Size() int
	// AllGather returns the bytes that each rank passed, by rank.
	AllGather(ctx context.Context, mine []byte) (all [][]byte, err error)
	// Fail makes the calls of all ranks return an error that includes err.
	Fail(err error)
}

// singleRank is the Group of a job that runs in one process.
type singleRank struct{}

func (singleRank) Rank() int  { return 0 }
func (singleRank) Size() int  { return 1 }
func (singleRank) Fail(error) {}

func (singleRank) AllGather(_ context.Context, mine []byte) ([][]byte, error) {
	return [][]byte{mine}, nil
}

// A sharedError is an error that all ranks return from the same call of exchange. No rank is left waiting, so the
// group stays usable.
type sharedError struct{ error }

func (e sharedError) Unwrap() error { return e.error }

// exchange sends value to all ranks in group, and returns every rank's value, indexed by rank. If any rank passes a
// non-nil refusal, all ranks return a sharedError instead.
func exchange[T any](ctx context.Context, group Group, value T, refusal error) ([]T, error) {
	type message struct {
		Value   T
		Refusal string
	}
	mine := message{Value: value}
	if refusal != nil {
		mine.Refusal = fmt.Sprintf("rank %d: %v", group.Rank(), refusal)
	}
	encoded, err := json.Marshal(mine)
	if err != nil {
		return nil, err
	}
	all, err := group.AllGather(ctx, encoded)
	if err != nil {
		return nil, cmp.Or(refusal, err)
	}
	values := make([]T, len(all))
	for rank, text := range all {
		var received message
		if err := json.Unmarshal(text, &received); err != nil {
			return nil, fmt.Errorf("rank %d sent an unexpected message: %w; call results.Write on all ranks", rank, err)
		}
		if refusal == nil && received.Refusal != "" {
			refusal = errors.New(received.Refusal)
		}
		values[rank] = received.Value
	}
	if refusal != nil {
		return nil, sharedError{refusal}
	}
	return values, nil
}

// shareError waits for all ranks in group, and returns a sharedError if any of them passes an error.
func shareError(ctx context.Context, group Group, err error) error {
	_, err = exchange(ctx, group, struct{}{}, err)
	return err
}

// checkRanksAgree returns an error unless all ranks use the same input and sampling order; otherwise they could
// process the same rows. totalSteps is the maximum step count over all ranks.
func checkRanksAgree(ctx context.Context, group Group, data *engine.Pipeline, in *inputFingerprint) (totalSteps int, err error) {
	type settings struct {
		Listing, Contents, Fingerprint, Options string
		Cursor                                  sampler.Cursor // contains the order, the seed and the global batch size
		Steps                                   int
	}
	all, err := exchange(ctx, group, settings{in.Listing, in.Contents, in.Fingerprint, in.Options, cursorAfter(data, 0), data.Steps()}, nil)
	if err != nil {
		return 0, err
	}
	for rank, other := range all {
		var difference string
		switch first := all[0]; {
		case other.Listing != first.Listing:
			difference = "input files"
		case contentsDiffer(first.Contents, other.Contents):
			difference = "input files, whose names and sizes match, but whose contents do not"
		case other.Fingerprint != first.Fingerprint:
			difference = "values of results.Config.Fingerprint or pipeline.Config.Select"
		case other.Options != first.Options:
			difference = "reading options"
		case other.Cursor != first.Cursor:
			difference = fmt.Sprintf("sampler settings (%+v and %+v)", first.Cursor, other.Cursor)
		}
		if difference != "" {
			return 0, sharedError{fmt.Errorf("ranks 0 and %d have different %s; use the same data and options on all ranks", rank, difference)}
		}
		totalSteps = max(totalSteps, other.Steps)
	}
	return totalSteps, nil
}
