package output

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/shardfeed/shardfeed/internal/storage/write/typed"
	"github.com/shardfeed/shardfeed/internal/value/coltype"
)

// Keys is the part of a segment's note that Fit reads.
type Keys struct {
	// Keys contains the types from which the segment's fields were derived.
	Keys []coltype.Type `json:"keys,omitempty"`
}

// Clash is returned when a key has incompatible types in two parts.
type Clash struct{ error }

// Fit unifies the fields of the segments of all parts before they are joined, by rewriting the segments with
// narrower fields. tensors is passed to coltype.Fields, and rowsPerShard to typed.Config.
func Fit(ctx context.Context, a Attempt, parts []Part, tensors bool, rowsPerShard int) error {
	var all []coltype.Type
	forEachSegment := func(use func(part, segment int, keys []coltype.Type) error) error {
		for i, part := range parts {
			for k, note := range part.Segments {
				var segmentKeys Keys
				if err := json.Unmarshal(note, &segmentKeys); err != nil {
					return fmt.Errorf("output part %s contains corrupt progress records: %w; "+
						"remove that part so that it can be written again", part.Name, err)
				}
				if err := use(i, k, segmentKeys.Keys); err != nil {
					return err
				}
			}
		}
		return nil
	}
	err := forEachSegment(func(part, _ int, keys []coltype.Type) (err error) {
		if all, err = coltype.WidenKeys(all, keys); err != nil {
			return Clash{fmt.Errorf("the column types in part %d of the output conflict with those written earlier: %w; "+
				"remove %s so that this part can be written again",
				part, err, parts[part].Name)}
		}
		return nil
	})
	if err != nil {
		return err
	}
	cfg := typed.Config{Keys: coltype.Fields(all, tensors), RowsPerShard: rowsPerShard}
	return forEachSegment(func(part, segment int, keys []coltype.Type) error {
		if coltype.Equal(coltype.Fields(keys, tensors), cfg.Keys) {
			return nil
		}
		return a.Rewrite(part, segment, func(from, to string) error { return typed.Rewrite(ctx, from, to, cfg) })
	})
}
