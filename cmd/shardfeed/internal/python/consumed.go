package python

import (
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/feed"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/sampler"
)

// newConsumedCommand returns the hidden command behind Python's shardfeed.consumed. It reads a JSON-encoded cursor
// from standard input, calls pipeline.Consumed, and prints the result or error as JSON.
func newConsumedCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "consumed",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var answer struct {
				Sources []engine.Consumption
				Error   string
			}
			var cursor sampler.Cursor
			err := json.NewDecoder(cmd.InOrStdin()).Decode(&cursor)
			if err != nil {
				err = fmt.Errorf("sampler: the saved state is corrupt: %w", err)
			} else {
				answer.Sources, err = engine.Consumed(cursor)
			}
			if err != nil {
				answer.Error = feed.StateErrorMessage(err)
			}
			return json.NewEncoder(cmd.OutOrStdout()).Encode(answer)
		},
	}
}
