package colnames

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestDistinct(t *testing.T) {
	for header, want := range map[string]string{
		"a,b":            "a,b",
		",a,":            "f0,a,f2",
		"a,a,a":          "a,a.1,a.2",
		",f0,f1":         "Unnamed: 0,f0,f1",
		"f1,":            "f1,Unnamed: 1",
		",f0,Unnamed: 0": "Unnamed: 0.1,f0,Unnamed: 0",
		",f0,f0":         "Unnamed: 0,f0,f0.1",
		"a,a,a.1":        "a,a.2,a.1", // as in pandas
		"a.1,a,a,a":      "a.1,a,a.2,a.3",
	} {
		if got := strings.Join(Distinct(strings.Split(header, ",")), ","); got != want {
			t.Errorf("%s: got %s, want %s", header, got, want)
		}
	}
}
