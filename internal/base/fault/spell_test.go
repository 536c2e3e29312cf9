package fault

import "testing"

func TestRespellReplacesOnlyOptionNames(t *testing.T) {
	rename := func(owner, field string) string {
		if owner != "Options" {
			return ""
		}
		return "--" + Words(field, "-")
	}
	for message, want := range map[string]string{
		"set Options.SkipBad.":                       "set --skip-bad.",
		"Options.Fill: no (Options.Pad), Other.Name": "--fill: no (--pad), Other.Name",
		`use Options.Split="a" or Options.Config`:    `use --split="a" or --config`,
		"Options.Fill/a.csv, d/Options.Fill":         "",
		"Options.Fill.csv, éOptions.Fill":            "",
		"Options.Fill-2, Options.Fill_a":             "",
		`column "a \" Options.Fill b"`:               "",
		"my Options.Fill data: set Options.Fill":     "my Options.Fill data: set --fill",
	} {
		if want == "" {
			want = message
		}
		if got := Respell(message, []string{"", "my Options.Fill data"}, rename); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
