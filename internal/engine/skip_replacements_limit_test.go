package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/storage"
)

const numTexts, tokenLimit = 203, 128

// textLength returns the number of tokens in the given sample, from 1 to 50.
func textLength(sample int) int { return 1 + sample*37%50 }

func writeVariableLengthTexts(t *testing.T) engine.Dataset {
	var rows bytes.Buffer
	for sample := range numTexts {
		n := textLength(sample)
		fmt.Fprintf(&rows, "{\"input_ids\":[%s1],\"seconds\":%v}\n", strings.Repeat("1,", n-1), float64(n)/4)
	}
	file := filepath.Join(t.TempDir(), "texts.jsonl")
	if err := os.WriteFile(file, rows.Bytes(), 0o666); err != nil {
		t.Fatal(err)
	}
	return engine.Files(file, storage.Options{Cache: t.TempDir()})
}

// configRejecting returns a Config that skips bad samples, and whose transform rejects each sample for which isBad
// returns true.
func configRejecting(isBad func(sample int) bool) engine.Config {
	transform := func(_ context.Context, b *batch.Batch) (*batch.Batch, error) {
		if i := slices.IndexFunc(b.Samples, isBad); i >= 0 {
			return nil, &batch.SampleError{Sample: b.Samples[i], Err: errors.New("damaged")}
		}
		return b, nil
	}
	return engine.Config{Options: storage.Options{SkipBad: numTexts}, Transform: transform}
}

// checkTokenLimit checks that no batch exceeds tokenLimit after its bad samples are replaced, and that each
// replacement is the next good sample whenever that fits. It reads an epoch forward and backward, and expects the
// same batches. It returns the number of samples that were dropped instead of replaced.
func checkTokenLimit(t *testing.T, open func() (*engine.Pipeline, error), isBad func(int) bool, countTokens func(group []int) int) (missing int) {
	t.Helper()
	var passes [2]map[int][]int
	for pass := range passes {
		p, err := open()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		steps := slices.Collect(p.Plan().Epoch(0, 0))
		if pass == 1 {
			slices.Reverse(steps)
		}
		passes[pass], missing = map[int][]int{}, 0
		for _, step := range steps {
			if step, err = p.Resolve(t.Context(), step); err != nil {
				t.Fatal(err)
			}
			b, err := p.Read(t.Context(), step)
			if err != nil {
				t.Fatal(err)
			}
			got := b.Samples
			b.Release()
			next := slices.Clone(step.Samples)
			for i := range next {
				for isBad(next[i]) {
					next[i] = (next[i] + 1) % numTexts
				}
			}
			if countTokens(got) > tokenLimit || countTokens(next) <= tokenLimit && !slices.Equal(got, next) {
				t.Errorf("the samples %v became %v, which take %d tokens; the next good ones take %d", step.Samples, got, countTokens(got), countTokens(next))
			}
			passes[pass][step.Index] = got
			missing += len(next) - len(got)
		}
	}
	if !reflect.DeepEqual(passes[0], passes[1]) {
		t.Errorf("the replacements depend on the order of the reads:\n%v\n%v", passes[0], passes[1])
	}
	return missing
}

// paddedTokens returns the total number of tokens in group when every sample is padded to the longest one.
func paddedTokens(group []int) (tokens int) {
	for _, sample := range group {
		tokens = max(tokens, len(group)*textLength(sample))
	}
	return tokens
}

func TestReplacementRowsRespectBucketSize(t *testing.T) {
	texts := writeVariableLengthTexts(t)
	for _, buckets := range []engine.Dataset{
		texts.Bucket(tokenLimit, "input_ids"),
		texts.BucketBy(engine.Bucketing{Size: tokenLimit / 4, Column: "seconds"}),
	} {
		missing := func(isBad func(int) bool) int {
			open := func() (*engine.Pipeline, error) { return buckets.Open(t.Context(), configRejecting(isBad)) }
			return checkTokenLimit(t, open, isBad, paddedTokens)
		}
		if n := missing(func(sample int) bool { return sample%10 == 0 }); n != 0 {
			t.Errorf("%d rows were dropped, want 0 because replacements fit", n)
		}
		if missing(func(sample int) bool { return textLength(sample) < 15 }) == 0 {
			t.Error("no rows were dropped, want smaller buckets when all short rows are bad")
		}
	}
}

func TestReplacementsYieldsOversizedRowsLast(t *testing.T) {
	var warnings []string
	cfg := engine.Config{Options: storage.Options{Warn: func(message string) { warnings = append(warnings, message) }}}
	p, err := writeVariableLengthTexts(t).Bucket(tokenLimit, "input_ids").Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	bucket, err := p.Resolve(t.Context(), batch.Step{Samples: []int{p.Len() - 2}})
	if err != nil {
		t.Fatal(err)
	}
	others, err := p.Replacements(t.Context(), 0, bucket.Samples[0])
	if err != nil {
		t.Fatal(err)
	}
	most := 0
	for other := range others {
		tokens := max(tokenLimit, len(bucket.Samples)*textLength(other))
		if tokens < most || (tokens > tokenLimit) != (len(warnings) == 1) {
			t.Fatalf("row %d needs %d tokens, after one that needs %d; the warnings are %q", other, tokens, most, warnings)
		}
		most = tokens
	}
	if most != 50*len(bucket.Samples) {
		t.Errorf("the last row needs %d tokens, want the longest row last", most)
	}
}

func TestReplacementRowsRespectPerSourceBucketSize(t *testing.T) {
	texts := writeVariableLengthTexts(t)
	limits := []int{4 * tokenLimit, tokenLimit}
	sources := []engine.Dataset{texts.Bucket(limits[0], "input_ids"), texts.Bucket(limits[1], "input_ids")}
	isBad := func(sample int) bool { return sample >= numTexts && sample%10 == 0 }
	p, err := engine.Mix(sources, []float64{1, 4}, 60).Open(t.Context(), configRejecting(isBad))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for b, err := range p.Epoch(t.Context(), 0, 0) {
		if err != nil {
			t.Fatal(err)
		}
		var group []int
		for _, sample := range b.Samples {
			group = append(group, sample%numTexts)
		}
		if limit := limits[b.Samples[0]/numTexts]; paddedTokens(group) > limit {
			t.Errorf("the samples %v take %d tokens, want at most %d", b.Samples, paddedTokens(group), limit)
		}
	}
}
