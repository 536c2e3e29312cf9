package images

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"hash/crc32"
	"os"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/deferred"
	"github.com/shardfeed/shardfeed/shards/images/internal/pixels"
)

// replayCase is a line from testdata/replay.py.
type replayCase struct {
	WidthFirst, Gray bool
	File             string
	Size             [2]int
	Results          []struct {
		Steps    []deferred.Step
		Channels int
		Size     [2]int
		CRC      uint32
	}
}

func replayCases(t testing.TB) (cases []replayCase) {
	packed, err := os.ReadFile(cmp.Or(os.Getenv("SHARDFEED_REPLAY"), "testdata/replay.jsonl.gz"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		t.Fatal(err)
	}
	for lines := json.NewDecoder(text); lines.More(); {
		var c replayCase
		if err := lines.Decode(&c); err != nil {
			t.Fatal(err)
		}
		cases = append(cases, c)
	}
	if len(cases) == 0 {
		t.Fatal("no cases")
	}
	return cases
}

func (c *replayCase) source(t testing.TB) deferred.Source {
	s := deferred.Source{Width: c.Size[0], Height: c.Size[1]}
	switch m := noise(s.Width, s.Height); {
	case c.File != "":
		s.Data = read(t, c.File)
	case c.Gray:
		s.Depth = deferred.Gray
		s.Data = make([]byte, s.Width*s.Height)
		pixels.Planes(s.Data, m, 1)
	default:
		s.Depth = deferred.RGB
		s.Data = m.Pix
	}
	for _, r := range c.Results {
		output := make([]byte, r.Channels*r.Size[0]*r.Size[1])
		s.Results = append(s.Results, deferred.Result{Steps: r.Steps, Channels: r.Channels, Form: deferred.Interleaved, Output: output})
	}
	return s
}

func TestReplayGivesPillowsPixels(t *testing.T) {
	var replayer Replayer
	results, doubts := 0, 0
	for _, c := range replayCases(t) {
		if c.File != "" && !FastBaseline() {
			continue
		}
		s := c.source(t)
		before := bytes.Clone(s.Data)
		replayer.Replay([]deferred.Source{s}, c.WidthFirst)
		if !bytes.Equal(s.Data, before) {
			t.Fatalf("the source has changed: %+v", c)
		}
		for i, r := range s.Results {
			results++
			switch why := r.Refusal; {
			case why != nil && (strings.Contains(why.Error(), "very narrow") || strings.Contains(why.Error(), "sine")):
				doubts++
			case why != nil || crc32.ChecksumIEEE(r.Output) != c.Results[i].CRC:
				t.Errorf("wrong pixels (refusal: %v) of %q %v, gray %v, for %v", why, c.File, c.Size, c.Gray, r.Steps)
			}
		}
	}
	t.Logf("%d of %d results were refused", doubts, results)
	if doubts > results/50 {
		t.Fail()
	}
}
