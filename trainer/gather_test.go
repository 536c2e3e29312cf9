package trainer_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/trainer"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
)

func TestGather(t *testing.T) {
	err := local.Spawn(t.Context(), 3, func(ctx context.Context, g *local.Group) error {
		all, err := trainer.Gather(ctx, g, map[string]int{"rank": g.Rank()})
		if err != nil || len(all) != 3 || all[2]["rank"] != 2 || all[0]["rank"] != 0 {
			return fmt.Errorf("gathered %v: %w", all, err)
		}
		return nil
	}).Wait()
	if err != nil {
		t.Error(err)
	}
	err = local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		_, err := trainer.Gather(ctx, g, math.NaN())
		return err
	}).Wait()
	if err == nil || !strings.Contains(err.Error(), "Gather cannot encode") {
		t.Errorf("Gather of a value that JSON can't encode: %v", err)
	}
}

// roundTripThroughGather sends value from rank 1 to rank 0 with Gather, and returns the value and error that rank 0
// receives.
func roundTripThroughGather[T any](t *testing.T, value T) (got T, err error) {
	failed := local.Spawn(t.Context(), 2, func(ctx context.Context, g *local.Group) error {
		if g.Rank() == 1 {
			trainer.Gather(ctx, g, value)
			return nil
		}
		var all []T
		if all, err = trainer.Gather(ctx, g, got); err == nil {
			got = all[1]
		}
		return nil
	}).Wait()
	if failed != nil {
		t.Fatal(failed)
	}
	return got, err
}

func TestGatherNeverSilentlyDropsStructFields(t *testing.T) {
	type tally struct{ correct, rows int }
	type inner struct{ Rows int }
	type mixed struct {
		Rows    int
		correct int
	}
	for _, value := range []any{
		tally{9, 10},
		&mixed{10, 9},
		map[string][]tally{"test": {{}, {rows: 1}}},
		struct{ tally }{tally{9, 10}},
		struct{ Cause error }{errors.New("lost")},
	} {
		_, err := roundTripThroughGather(t, value)
		wantError(t, err, "the value from rank 1: unexported field")
	}

	type whole struct {
		inner
		Mixed mixed
		When  time.Time
		Large *big.Int
		cache int `json:"-"`
	}
	sent := whole{inner{3}, mixed{Rows: 4}, time.Unix(5, 0).UTC(), big.NewInt(6), 7}
	got, err := roundTripThroughGather(t, sent)
	sent.cache = 0
	if err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("got %+v, want %+v: %v", got, sent, err)
	}
}
