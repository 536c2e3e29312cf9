package runstate

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/engine/view"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestContinueAfterDatasetChanges(t *testing.T) {
	web, code, math := newSource(t, "web", 6), newSource(t, "code", 4), newSource(t, "math", 2)
	grown := newSource(t, "web", 8)
	named := mixtureData(t, 8, web, code)
	nameless := mixtureData(t, 8, withoutName(web), withoutName(code))
	shuffled := named
	shuffled.Order = "shuffled"
	selected := singleSourceData(grown)
	selected.Selected = true
	start, midway, between := EpochPosition{}, EpochPosition{Position: 4}, EpochPosition{Epoch: 1}
	for _, c := range []struct {
		name      string
		then, now Data
		at        EpochPosition
		stages    int    // 0 if Continue fails
		want      string // substring of the reported changes or the error
	}{
		{"no change", named, named, midway, 1, ""},
		{"the same ratio", named, mixtureData(t, 8, withWeight(web, 5), withWeight(code, 5)), midway, 1, ""},
		{"sources get names", nameless, named, midway, 1, ""},
		{"weights", named, mixtureData(t, 8, withWeight(web, 3), code), midway, 2, "weights changed from [0.5 0.5] to [0.75 0.25]"},
		{"weights at the start", named, mixtureData(t, 8, withWeight(web, 3), code), start, 1, "the mixture weights changed"},
		{"length", named, mixtureData(t, 12, web, code), midway, 2, "the epoch length changed from 8 to 12"},
		{"added", named, mixtureData(t, 8, math, web, code), midway, 2, `source "math" was added`},
		{"removed", named, mixtureData(t, 8, code), midway, 2, `source "web" was removed`},
		{"swapped", named, mixtureData(t, 8, code, web), midway, 2, "order of the sources has changed"},
		{"a first mixture", singleSourceData(web), named, midway, 2, "from a single source to a mixture"},
		{"grown", named, mixtureData(t, 8, grown, code), between, 2, `source "web" has grown by 2 rows`},
		{"grown without a mixture", singleSourceData(web), singleSourceData(grown), between, 1, "the dataset has grown by 2 rows"},

		{"grown midway", named, mixtureData(t, 8, grown, code), midway, 0, "only between epochs"},
		{"grown under a selection", singleSourceData(web), selected, between, 0, "would apply to different rows"},
		{"shrunk", named, mixtureData(t, 8, newSource(t, "web", 4), code), between, 0, "has changed since the state was saved"},
		{"removed without names", nameless, mixtureData(t, 8, withoutName(web)), midway, 0, "unnamed sources cannot be removed"},
		{"swapped without names", nameless, mixtureData(t, 8, withoutName(code), withoutName(web)), midway, 0, "restore the original order or names"},
		{"another order", named, shuffled, between, 0, "changed from sequential/1(6) to keyed/1(6)"},
		{"no more mixture", named, singleSourceData(web), between, 0, "was saved with a mixture"},
	} {
		next, err := startRun(t, c.then).savedState(t).Continue(c.now, c.at)
		got, stages := strings.Join(next.Changes, "; "), len(next.Stages)
		if err != nil {
			got, stages = err.Error(), 0
		}
		if stages != c.stages || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %d stages and %q, want %d and %q", c.name, stages, got, c.stages, c.want)
		}
	}
}

// TestResumeKeepsNestedMixtureLaneCounts resumes a mixture with different weights. A source that is itself a mixture
// must keep its lane counts, while a plain source gets the same lane count as in a new run.
func TestResumeKeepsNestedMixtureLaneCounts(t *testing.T) {
	text := view.Source{Set: mixtureData(t, 16, newSource(t, "web", 96), newSource(t, "books", 96)).Set, Name: "text"}
	code := newSource(t, "code", 96)
	data := func(textWeight, codeWeight int) Data {
		set := mixtureData(t, 64, withWeight(text, textWeight), withWeight(code, codeWeight)).Set
		return Data{Set: set, Order: Auto, Global: 16, World: 1}
	}
	first := startRun(t, data(7, 1))
	second := first.resume(t, data(1, 7), EpochPosition{Position: 16})
	for _, c := range []struct {
		name       string
		stage      Stage
		text, code []int
	}{
		{"the first stage", first.lastStage(), []int{7, 7}, []int{2}},
		{"a new run", startRun(t, data(1, 7)).lastStage(), []int{1, 1}, []int{14}},
		{"the second stage", second.lastStage(), []int{7, 7}, []int{14}},
	} {
		if parts := c.stage.Components; !slices.Equal(parts[0].Lanes, c.text) || !slices.Equal(parts[1].Lanes, c.code) {
			t.Errorf("%s has the parts %+v, want the lanes %v and %v", c.name, parts, c.text, c.code)
		}
	}
}

// TestMixtureChangesPreserveRowOrder repeatedly resumes a mixture with random sources and weights, and checks that
// each source still cycles through its rows in order, without skipping or repeating any.
func TestMixtureChangesPreserveRowOrder(t *testing.T) {
	const length = 12
	sources := []view.Source{newSource(t, "a", 6), newSource(t, "b", 4), newSource(t, "c", 9)}
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		randomMixture := func() Data {
			var some []view.Source
			for _, i := range random.Perm(3)[:1+random.IntN(3)] {
				some = append(some, withWeight(sources[i], 1+random.IntN(4)))
			}
			return mixtureData(t, length, some...)
		}
		r := startRun(t, randomMixture())
		given := make([]int, len(sources))
		for position := 0; position < 5*length; position += 4 {
			at := EpochPosition{Epoch: position / length, Position: position % length}
			if random.IntN(2) == 0 {
				r = r.resume(t, randomMixture(), at)
			}
			for _, got := range strings.Fields(r.sampleNames(at.Epoch, at.Position, at.Position+4)) {
				i := got[0] - 'a'
				if want := sources[i].Name + strconv.Itoa(given[i]%sources[i].Rows()); got != want {
					t.Fatalf("seed %d: the step at %+v has %s, want %s", seed, at, got, want)
				}
				given[i]++
			}
		}
	}
}

func TestInvalidCursorsAreRejected(t *testing.T) {
	const prefix = `keyed/1(6) over course/1 {"sources":[{"facts":["6 rows"]}],`
	for order, want := range map[string]string{
		`keyed/2(6)`:                                   "unsupported sampling order keyed/2",
		`keyed/1(6) over course/2 {}`:                  `unsupported format "course/2"`,
		`my own order`:                                 "unknown sampling order",
		prefix + `"stages":[]}`:                        "history of dataset settings is empty",
		prefix + `"stages":[{"parts":[[1,1]]}]}`:       "unknown or duplicate source 1",
		prefix + `"stages":[{"parts":[[0,-1]]}]}`:      "invalid saved mixture source [0 -1]",
		prefix + `"stages":[{"parts":[[0,1]],"x":1}]}`: "unknown field",
	} {
		err := CheckVersion(order)
		if err == nil {
			_, err = Parse(order)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want %q", order, err, want)
		}
	}
}
