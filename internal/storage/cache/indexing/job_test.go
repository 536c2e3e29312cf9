package indexing

import (
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// If this test fails because of a new option, omit its zero value in describeOptions.
func TestUnsetOptionsDoNotChangeStoredKey(t *testing.T) {
	const released = `format.Options{Tokens:0, TokenType:0x0, Documents:false, EndOfText:0, Marker:"", ` +
		`Types:map[string]string(nil), CSV:map[string]string(nil), Field:"", Orient:"", Refs:false, Classes:[]string(nil), ` +
		`EveryIndex:false, FileNames:false, ImageNames:false, Required:[]string(nil), Wanted:format.Wanted(nil)} ` +
		`retype.Options{Categories:map[string][]string(nil), Missing:map[string]string(nil), Floats:[]string(nil)} 0 []`
	var j Job
	if got := j.describeOptions(); got != released {
		t.Errorf("the default options are described as\n%s, want\n%s", got, released)
	}
	for separator, isRevised := range map[string]bool{" ": false, `\s+`: true} {
		j := j
		j.Options.Format.CSV = map[string]string{"sep": separator}
		if got := j.describeOptions(); strings.Contains(got, "separator 1") != isRevised {
			t.Errorf("the options with sep=%q are described as %s", separator, got)
		}
	}
	j.Options.Format.Format = "text"
	if j.describeOptions() == released {
		t.Error("Options.Format does not change the key")
	}
}
