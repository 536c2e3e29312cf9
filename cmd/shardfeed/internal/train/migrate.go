package train

import (
	"strconv"

	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// dataVersionOption is the checkpoint key for the data version, which identifies the run's dataRules.
const dataVersionOption = "data-version"

// dataRules determines how a run reads its dataset. A resumed run keeps the rules of the release that started it, so
// that it continues with the same rows and pixels.
type dataRules struct {
	version string // the value of dataVersionOption, or "" if checkpoints omit that key

	ignoresOrientation   bool     // whether images are decoded without their EXIF orientation
	acceptsAnyTestData   bool     // whether test data is used even if it has unknown classes
	keepsHoldoutUnsorted bool     // whether the rows stay shuffled after test rows are held out, and so form a single shard
	onlyTestDirs         []string // if not nil, the only directories next to a train directory that may contain test data
}

// currentDataVersion is the data version of a new run.
const currentDataVersion = 3

// newRunRules contains the rules of a new run.
var newRunRules = dataRules{version: strconv.Itoa(currentDataVersion)}

// dataRulesOf returns the rules of the run that saved c, or newRunRules if c is nil. c comes from peekCheckpoint.
func dataRulesOf(c *checkpoint.Checkpoint) dataRules {
	if c == nil {
		return newRunRules
	}
	options, _ := (*c.State.(*map[string]any))["options"].(map[string]any)
	switch options[dataVersionOption] {
	case nil:
		return dataRules{
			ignoresOrientation:   true,
			acceptsAnyTestData:   true,
			keepsHoldoutUnsorted: true,
			onlyTestDirs:         []string{"test", "validation"},
		}
	case "2":
		return dataRules{version: "2", onlyTestDirs: []string{"test", "validation", "val", "valid", "dev"}}
	}
	return newRunRules
}
