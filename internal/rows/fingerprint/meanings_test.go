package fingerprint

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Checkpoints store this text, so it must never change.
func TestStoredMeanings(t *testing.T) {
	wide := slices.Repeat([]string{"feature"}, 100)
	files := Files{Selection: "09af", Meanings: []Meaning{
		TimeMeaning("seen at (UTC)", time.Microsecond), MatrixMeaning("x", []string{"a,b", "#c:d"}), MatrixMeaning("wide", wide),
	}}
	const want = "files/2(time=seen+at+%28UTC%29:time[us] matrix=x:a%2Cb,%23c%3Ad matrix=wide:#a99bfd select=09af) over "
	if got := files.Prefix(); got != want {
		t.Errorf("the prefix is %q, want %q", got, want)
	}
	if parsed, _, err := Cut(want); err != nil || !slices.Equal(parsed.Meanings, files.Meanings) {
		t.Errorf("the parsed meanings are %v with the error %v, want %v", parsed.Meanings, err, files.Meanings)
	}
}

func TestCheckMeanings(t *testing.T) {
	matrix := func(members string) Meaning { return MatrixMeaning("x", strings.Split(members, "")) }
	micros, nanos := TimeMeaning("seen at", time.Microsecond), TimeMeaning("seen at", time.Nanosecond)
	wide := strings.Repeat("a", maxListedBytes)
	for name, test := range map[string]struct {
		saved, current []Meaning
		want           string // a part of the error, or "" for none
	}{
		"unchanged":       {[]Meaning{micros, matrix("ab")}, []Meaning{matrix("ab"), micros}, ""},
		"earlier release": {nil, []Meaning{micros}, ""},
		"other columns":   {[]Meaning{micros}, []Meaning{TimeMeaning("sent", time.Second)}, ""},
		"added source":    {[]Meaning{matrix("ab")}, []Meaning{matrix("ab"), matrix("cd")}, ""},
		"removed source":  {[]Meaning{matrix("ab"), matrix("cd")}, []Meaning{matrix("cd")}, ""},
		"other unit":      {[]Meaning{micros}, []Meaning{nanos}, `"seen at" has changed from time[us] to time[ns]`},
		"one of two":      {[]Meaning{matrix("ab"), matrix("cd")}, []Meaning{matrix("ab"), matrix("dc")}, `from ["c" "d"] to ["d" "c"]`},
		"wide matrix":     {[]Meaning{matrix(wide + "bc")}, []Meaning{matrix(wide + "cb")}, `matrix "x" have changed since`},
	} {
		err := Files{Meanings: test.saved}.CheckMeanings(Files{Meanings: test.current})
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: the error is %v, want %q", name, err, test.want)
		}
	}
}
