package tablelog

import (
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// FuzzDeltaCommit checks that no commit file causes a panic.
func FuzzDeltaCommit(f *testing.F) {
	f.Add(`{"add": {"path": "a%20b", "deletionVector": {}}}{"remove": {"path": "c"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		_ = (&deltaState{files: map[string]*deltaFile{}}).applyCommit([]byte(text))
	})
}
