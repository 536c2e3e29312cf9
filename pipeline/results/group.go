package results

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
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

// allGather sends value to all ranks in group, and returns every rank's value, indexed by rank.
func allGather[T any](ctx context.Context, group Group, value T) ([]T, error) {
	encoded, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	messages, err := group.AllGather(ctx, encoded)
	if err != nil {
		return nil, err
	}
	values := make([]T, len(messages))
	for rank, message := range messages {
		if err := json.Unmarshal(message, &values[rank]); err != nil {
			return nil, fmt.Errorf("rank %d sent an unexpected message: %w; call results.Write on all ranks", rank, err)
		}
	}
	return values, nil
}

// checkRanksAgree returns an error unless all ranks use the same input and sampling order; otherwise they could
// process the same rows. totalSteps is the maximum step count over all ranks.
func checkRanksAgree(ctx context.Context, group Group, data *pipeline.Pipeline, in *inputFingerprint) (totalSteps int, err error) {
	type settings struct {
		Listing, Fingerprint string
		Cursor               sampler.Cursor // contains the order, the seed and the global batch size
		Steps                int
	}
	all, err := allGather(ctx, group, settings{in.Listing, in.Fingerprint, data.Cursor(batch.Step{}), data.Steps()})
	if err != nil {
		return 0, err
	}
	for rank, other := range all {
		var difference string
		switch first := all[0]; {
		case other.Listing != first.Listing:
			difference = "input files"
		case other.Fingerprint != first.Fingerprint:
			difference = "values of results.Config.Fingerprint or pipeline.Config.Select"
		case other.Cursor != first.Cursor:
			difference = fmt.Sprintf("sampler settings (%+v and %+v)", first.Cursor, other.Cursor)
		}
		if difference != "" {
			return 0, fmt.Errorf("ranks 0 and %d have different %s; use the same data and options on all ranks", rank, difference)
		}
		totalSteps = max(totalSteps, other.Steps)
	}
	return totalSteps, nil
}
