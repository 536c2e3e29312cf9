package writing

import (
	"strings"
	"testing"
)

func TestFailedPutReleasesSource(t *testing.T) {
	for _, message := range []string{"", `{"arrow":{"bytes":8}}` + "\n"} {
		released := 0
		_, err := new(BlockStore).Put(strings.NewReader(message), Source{Release: func() { released++ }})
		if err == nil || released != 1 {
			t.Errorf("%q: got %v and %d releases, want an error and 1 release", message, err, released)
		}
	}
}
