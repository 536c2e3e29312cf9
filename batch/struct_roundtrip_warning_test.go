package batch

import (
	"fmt"
	"log"
	"strings"
	"testing"
)

type writeOnlyCents int

func (c writeOnlyCents) MarshalJSON() ([]byte, error) { return fmt.Append(nil, int(c)/100), nil }

func TestFromStructsWarnsOnceAboutMarshalOnlyType(t *testing.T) {
	warnedTypes.Clear()
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	type row struct{ Prices map[string]writeOnlyCents }
	for i, price := range []writeOnlyCents{0, 1250, 1350} { // only 0 is read back unchanged
		if _, err := FromStructs(Step{Samples: []int{0}}, []row{{map[string]writeOnlyCents{"a": price}}}); err != nil {
			t.Fatal(err)
		}
		if got, want := strings.Count(logged.String(), "writeOnlyCents has MarshalJSON"), min(i, 1); got != want {
			t.Errorf("%d warnings after price %d, want %d", got, price, want)
		}
	}
}
