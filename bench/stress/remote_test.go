package main

import (
	"bytes"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	pipe "github.com/shardfeed/shardfeed/pipeline"
)

// missedTargets returns the labels of the results that miss their performance targets.
func missedTargets(results ...result) (names []string) {
	for _, r := range results {
		if r.missesTarget() {
			names = append(names, r.Label)
		}
	}
	return names
}

func TestStampedFileReplacesPlaceholders(t *testing.T) {
	blank := makeStamp(placeholderShard)
	file := slices.Concat(blank, blank, []byte("between"), blank, []byte("end"))
	shard := stampedFile{file, findStamps(file), makeStamp(7)}
	if err := iotest.TestReader(io.NewSectionReader(shard, 0, int64(len(file))), bytes.ReplaceAll(file, blank, makeStamp(7))); err != nil {
		t.Error(err)
	}
}

func TestRowsFromWrongShardAreDetected(t *testing.T) {
	s, err := remoteShape{sources: 2, shards: 2, rows: 4, rowBytes: 20}.newStore(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if len(s.stampOffsets) != s.rows {
		t.Errorf("%d rows have %d stamps: copies of values in statistics make a shard larger than its shape", s.rows, len(s.stampOffsets))
	}
	if err := os.Rename(s.dir+"/1.index", s.dir+"/0.index"); err != nil {
		t.Fatal(err)
	}
	if _, err := s.measureDownloads(t.Context(), pipe.Config{}, 0, 1); err == nil || !strings.Contains(err.Error(), "does not contain the expected data") {
		t.Errorf("error %v, want wrong data", err)
	}
}

func TestMeasureBytesDownloadedBeforeFirstBatch(t *testing.T) {
	long.Test(t)
	// With plain streaming, the first batch needs 128 shards of about 13 KB.
	shape := remoteShape{sources: 1, shards: 256, rows: 512, rowBytes: 16, ranks: 2, batch: 128}
	for _, c := range []struct {
		order  string
		target int64
		missed string
	}{
		{"", 1_300_000, ""},
		{"streaming", 1_300_000, "served before step 1"},
		{"streaming", 20_000, "served when the run was stopped, before step 1"},
	} {
		r, err := shape.measureFirstBatch(t.Context(), config{Order: c.order, Dir: t.TempDir()}, c.target)
		if err != nil || r.Value == 0 || strings.Join(missedTargets(r), "") != c.missed {
			t.Errorf("%+v: got %+v, %v; want a nonzero value and missed target %q", c, r, err, c.missed)
		}
	}
}

func TestMeasureEpochDownloads(t *testing.T) {
	shape := remoteShape{sources: 1, shards: 64, rows: 64, rowBytes: 2000, batch: 16}
	for order, misses := range map[string]int{"": 0, "shuffled": 1} {
		results, err := shape.measureEpochDownloads(t.Context(), config{Order: order, Dir: t.TempDir()}, 4)
		if err != nil || len(missedTargets(results...)) != misses || results[0].Value < 24 {
			t.Errorf("order %q: got %+v, %v; want %d missed targets and a first value of at least 24", order, results, err, misses)
		}
	}
}
