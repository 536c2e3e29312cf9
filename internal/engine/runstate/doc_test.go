package runstate

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

// The tests in this file verify the examples in the package documentation.

func TestEachMixtureChangeStartsNewStage(t *testing.T) {
	web, code, math := newSource(t, "web", 6), newSource(t, "code", 4), newSource(t, "math", 2)
	first := startRun(t, mixtureData(t, 8, web, code))
	second := first.resume(t, mixtureData(t, 8, withWeight(web, 3), math), EpochPosition{Position: 4})
	third := second.resume(t, mixtureData(t, 8, newSource(t, "web", 8), code), EpochPosition{Epoch: 1})
	again := third.resume(t, third.data, EpochPosition{Epoch: 1, Position: 4})
	for _, c := range []struct{ got, want string }{
		{first.sampleNames(0, 0, 4), "web0 code0 code1 web1"},
		{second.sampleNames(0, 4, 8), "web2 math0 web3 web4"},
		{third.sampleNames(1, 0, 8), "code2 web5 web6 code3 code0 web7 web0 code1"},
		{again.sampleNames(1, 4, 8), "code0 web7 web0 code1"},
	} {
		if c.got != c.want {
			t.Errorf("the samples are %s, want %s", c.got, c.want)
		}
	}

	saved := again.savedState(t)
	const want = `[{"length":8,"parts":[[0,1],[1,1]]},` +
		`{"position":4,"length":8,"parts":[[0,3],[2,1]]},` +
		`{"epoch":1,"length":8,"parts":[[0,1],[1,1]]}]`
	if got, err := json.Marshal(saved.Stages); string(got) != want || err != nil {
		t.Errorf("the stages are %s with the error %v, want %s", got, err, want)
	}
	if got := saved.Sources[0].Grown; !slices.Equal(got, []Growth{{Stage: 2, Rows: 6}}) {
		t.Errorf("web has grown by %+v", got)
	}
	reads, err := saved.Consumed(0, 4, EpochPosition{Epoch: 2}, 0)
	if want := []Consumption{{Rows: 9, Passes: 1}, {Rows: 6, Passes: 1, ID: 1}, {Rows: 1, ID: 2}}; !slices.Equal(reads, want) || err != nil {
		t.Errorf("the run has consumed %+v with the error %v, want %+v", reads, err, want)
	}
}

func TestResumeWithNewWorldSizeKeepsSampleOrder(t *testing.T) {
	oneRank := Data{Set: newSource(t, "web", 24).Set, Order: Auto, Global: 8, World: 1}
	twoRanks := oneRank
	twoRanks.World = 2
	first := startRun(t, oneRank)
	resumed := first.resume(t, twoRanks, EpochPosition{Position: 8})
	got := []int{first.Lanes(), startRun(t, twoRanks).Lanes(), resumed.Lanes()}
	if want := []int{3, 2, 3}; !slices.Equal(got, want) {
		t.Errorf("one rank, two ranks and the resumed run have %v lanes, want %v", got, want)
	}
	if got, want := resumed.sampleNames(0, 8, 24), first.sampleNames(0, 8, 24); got != want || resumed.Changes != nil {
		t.Errorf("the run goes on with %s and the changes %q, want %s", got, resumed.Changes, want)
	}
}

// TestCursorEmbedsJSONOnlyWhenNeeded checks that a cursor embeds the run's state as JSON for named sources and for an
// automatically chosen order, but not in simpler cases. Parse must restore the original stages either way.
func TestCursorEmbedsJSONOnlyWhenNeeded(t *testing.T) {
	web, code := newSource(t, "web", 6), newSource(t, "code", 4)
	auto := singleSourceData(web)
	auto.Order = Auto
	for _, c := range []struct {
		name string
		data Data
		json bool
	}{
		{"one source", singleSourceData(web), false},
		{"a mixture", mixtureData(t, 8, withoutName(web), withWeight(withoutName(code), 3)), false},
		{"a mixture with names", mixtureData(t, 8, web, code), true},
		{"chosen lanes", auto, true},
	} {
		r := startRun(t, c.data)
		if order := r.sampler.Cursor(0, 0).Order; strings.Contains(order, " over course/1 {") != c.json || HasJSONState(order) != c.json {
			t.Errorf("%s: the cursor has the order %s", c.name, order)
		}
		got, _ := json.Marshal(r.savedState(t).Stages)
		if want, _ := json.Marshal(r.Stages); !slices.Equal(got, want) {
			t.Errorf("%s: the cursor gives the stages %s, want %s", c.name, got, want)
		}
	}
}
