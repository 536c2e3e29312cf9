package cache

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// TestIdentityHashIsStable compares identityOf with a golden value. If the hash changed, writes started by an earlier
// release could not be resumed.
func TestIdentityHashIsStable(t *testing.T) {
	opts := Options{Format: format.Options{Tokens: 8, CSV: map[string]string{"sep": ";"}}, SkipBad: 2}
	const want = "781fffb10a6d6b5a70b2bc1a9b6c51dd"
	if got := identityOf("csv", opts, ipcfile.Whole{}, nil, "/data"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// An unfinished job of release 0.10 must resume only if that release understood its na_values.
func TestIdentityChangesOnlyForMisreadNulls(t *testing.T) {
	for value, c := range map[string]struct {
		released string
		isSame   bool
	}{`['-999', 'NA']`: {"6dfe871ffd60dfc10f19f4a8d5ec2139", true}, `['\\N']`: {"5e649aef47079fab1740cc1a182f2edf", false}} {
		opts := Options{Format: format.Options{CSV: map[string]string{"na_values": value}}}
		if got := identityOf("csv", opts, ipcfile.Whole{}, nil, "/data"); (got == c.released) != c.isSame {
			t.Errorf("%s: got %s, and release 0.10 gave %s", value, got, c.released)
		}
	}
}

// The expected value is from release 0.11, built with Go 1.26. Go 1.27 escapes neither the emoji nor the invalid byte.
func TestIdentityIsTheSameInEveryGoRelease(t *testing.T) {
	const name = "é\U0001fae9\xff\ufffd"
	opts := Options{Format: format.Options{Field: name}}
	plan := &format.Plan{Only: map[string]bool{name: true, "x": false}, First: name}
	const want = "1acebf9b23d92e78a3141beca7e00dd2"
	if got := identityOf("json", opts, ipcfile.Whole{Only: []string{name}}, plan, "/"+name); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The expected values are from release 0.11, which did not split at tabs.
func TestIdentityChangesOnlyForWhitespaceSeparator(t *testing.T) {
	for separator, released := range map[string]string{" ": "a712b8c093f8687beee0a06c4499c7bf", `\s+`: "9354b8eb584bbb26f1163f1afa092fd3"} {
		opts := Options{Format: format.Options{CSV: map[string]string{"sep": separator}}}
		if got := identityOf("csv", opts, ipcfile.Whole{}, nil, "/data"); (got == released) != (separator == " ") {
			t.Errorf("%q: got %s, and release 0.11 gave %s", separator, got, released)
		}
	}
}
