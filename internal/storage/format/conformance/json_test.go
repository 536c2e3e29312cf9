package conformance_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

func TestJSONConformance(t *testing.T) {
	formattest.Run(t, json.Lines(), formattest.RecordedCases(t, "jsonl/lines.jsonl")...)
	formattest.Run(t, json.Files(), formattest.RecordedCases(t, "jsonl/list.json.gz")...)
	formattest.Run(t, json.ByContent(), formattest.Case{Files: []string{"a.txt", `{"a":1}` + "\n" + `{"a":2,"b":true}`}, Want: "a=1|2 b=null|true"})
	formattest.Run(t, json.ByName(), formattest.Case{Files: []string{"a.json", `["x", "y"]`}, Want: "text=x|y"})
}

func FuzzLines(f *testing.F) {
	formattest.Fuzz(f, json.Lines(), formattest.RecordedCases(f, "jsonl/*")...)
}
