package compat

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
)

// mixtureCase describes a run that reads a few steps from each dataset in stages, resuming each from the previous
// cursor.
type mixtureCase struct {
	name   string
	order  string
	stages []pipeline.Dataset
}

func mixtureCases(t *testing.T) []mixtureCase {
	sources := map[string]pipeline.Dataset{
		"web":   writeTokenDataset(t, "web", 230, 7, 10_000),
		"code":  writeTokenDataset(t, "code", 140, 11, 20_000),
		"books": writeTokenDataset(t, "books", 90, 8, 30_000),
	}
	web, code := sources["web"], sources["code"]
	named := func(length int, weights map[string]float64) pipeline.Dataset {
		var chosen []pipeline.Source
		for _, name := range []string{"web", "code", "books"} {
			if weight, ok := weights[name]; ok {
				chosen = append(chosen, pipeline.Source{Name: name, Data: sources[name], Weight: weight})
			}
		}
		return pipeline.MixNamed(chosen, length)
	}
	begun := named(200, map[string]float64{"web": 0.7, "code": 0.3})
	reweighted := named(200, map[string]float64{"web": 0.2, "code": 0.8})
	replaced := named(160, map[string]float64{"web": 0.5, "books": 0.5})
	unnamed := func(weights ...float64) pipeline.Dataset {
		return pipeline.Mix([]pipeline.Dataset{web, code}, weights, 200)
	}
	cases := []mixtureCase{
		{"one source", "streaming:auto", []pipeline.Dataset{web}},
		{"packed", "streaming:auto", []pipeline.Dataset{web.Pack(pipeline.Packing{Length: 16})}},
	}
	for _, order := range []string{"shuffled", "streaming", "streaming:auto"} {
		cases = append(cases,
			mixtureCase{"names", order, []pipeline.Dataset{begun}},
			mixtureCase{"other weights", order, []pipeline.Dataset{begun, reweighted}},
			mixtureCase{"other weights without names", order, []pipeline.Dataset{unnamed(3, 1), unnamed(1, 2)}},
			mixtureCase{"a source leaves and returns", order, []pipeline.Dataset{begun, replaced, reweighted}},
			mixtureCase{"one source becomes a mixture", order, []pipeline.Dataset{web, begun}},
		)
	}
	return cases
}

// Resuming a mixture from a cursor that an earlier release saved yields the same rows as in that release, including
// in the next epoch. The cases cover the streaming:auto order, named sources, and mixtures that change before or at
// the point of resuming.
func TestMixturesResumeFromOldState(t *testing.T) {
	forReleasesSince(t, third, testMixturesResumeFromOldState)
}

func testMixturesResumeFromOldState(t *testing.T, r release) {
	cache := t.TempDir()
	open := func(data pipeline.Dataset, cfg pipeline.Config) *pipeline.Pipeline {
		cfg.GlobalBatch = 8
		cfg.Seed = 1<<63 + 5
		cfg.Cache = cache
		cfg.Warn = func(string) {}
		p, err := data.Open(t.Context(), cfg)
		check(t, err)
		t.Cleanup(func() { p.Close() })
		return p
	}
	cases := mixtureCases(t)
	var cursors []string
	for _, c := range cases {
		var cursor sampler.Cursor
		for _, data := range c.stages {
			cursor, _ = readSteps(t, open(data, pipeline.Config{Order: c.order, AllowChanges: true}), cursor, 6)
		}
		text, err := json.Marshal(cursor)
		check(t, err)
		cursors = append(cursors, string(text))
	}
	var got []string
	for i, text := range r.fixtureLines(t, "mixtures.jsonl", cursors) {
		var saved sampler.Cursor
		check(t, json.Unmarshal([]byte(text), &saved))
		c := cases[i]
		resume := func(how string, data pipeline.Dataset, cfg pipeline.Config) {
			cfg.Order = c.order
			_, rows := readSteps(t, open(data, cfg), saved, 26)
			got = append(got, fmt.Sprintf("%s, %s, %s:%s", c.name, c.order, how, rows))
		}
		resume("rank 1 of 2", c.stages[len(c.stages)-1], pipeline.Config{Rank: 1, World: 2})
		if len(c.stages) > 2 {
			resume("changed again", c.stages[1], pipeline.Config{AllowChanges: true})
		}
	}
	r.checkFixture(t, "mixtures.txt", got)
}
