package sampler_test

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/sampler"
)

func TestCursorJSONRoundTrip(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Shuffled(60000), Rank: 1, World: 2, Seed: math.MaxUint64, Tail: sampler.Drop, Global: 128}
	c := d.Cursor(3, 77)
	text, err := json.Marshal(c)
	if want := `{"order":"keyed/1(60000)","seed":18446744073709551615,"tail":"drop","global":128,"epoch":3,"step":77}`; err != nil || string(text) != want {
		t.Errorf("Marshal = %s, %v; want %s", text, err, want)
	}
	var back sampler.Cursor
	if err := json.Unmarshal(text, &back); err != nil || back != c {
		t.Errorf("read back %+v, %v, want %+v", back, err, c)
	}
	for _, bad := range []string{`{"tail":"cut"}`, `{"tail":0}`, `{"seed":-1}`, `{"seed":18446744073709551616}`, `{"seed":1.5}`} {
		if err := json.Unmarshal([]byte(bad), &back); err == nil {
			t.Errorf("Unmarshal(%s) = %+v, want an error", bad, back)
		}
	}
	if _, err := json.Marshal(sampler.Cursor{Tail: 7}); err == nil || !strings.Contains(err.Error(), "invalid tail Tail(7)") {
		t.Errorf("Marshal returned error %v, want an invalid tail error", err)
	}
}

func TestParseTail(t *testing.T) {
	for name, tail := range map[string]sampler.Tail{"pad": sampler.Pad, "drop": sampler.Drop, "uneven": sampler.Uneven} {
		if got, err := sampler.ParseTail(name); err != nil || got != tail || tail.String() != name {
			t.Errorf("ParseTail(%q) = %v, %v; want %v", name, got, err, tail)
		}
	}
	for _, name := range []string{"", "Pad", "Tail(1)", "cut"} {
		if _, err := sampler.ParseTail(name); err == nil || !strings.Contains(err.Error(), "must be pad, drop or uneven") {
			t.Errorf("ParseTail(%q) returned error %v, want one that lists the valid names", name, err)
		}
	}
}

func TestResumeRejectsIncompatibleCursor(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Shuffled(100), Rank: 1, World: 3, Seed: 7, Global: 16}
	c := d.Cursor(2, 5)
	other := d
	other.World, other.Rank = 5, 4
	if at, err := other.Resume(c); err != nil || at != c {
		t.Errorf("Resume with a different world size = %v, %v; want %v", at, err, c)
	}
	for want, change := range map[string]func(c *sampler.Cursor){
		"the dataset size changed from 99 to 100 rows": func(c *sampler.Cursor) { c.Order = "keyed/1(99)" },
		"seed changed from 8 to 7":                     func(c *sampler.Cursor) { c.Seed = 8 },
		"tail changed from uneven to pad":              func(c *sampler.Cursor) { c.Tail = sampler.Uneven },
		"order changed from torch/2(100) to keyed/1(100); seed changed from 1 to 7; tail changed from drop to pad": func(c *sampler.Cursor) {
			*c = sampler.Cursor{Order: "torch/2(100)", Seed: 1, Tail: sampler.Drop, Global: 1}
		},
		"epoch -1, step 5, global batch size 16": func(c *sampler.Cursor) { c.Epoch = -1 },
		"epoch 2, step -3":                       func(c *sampler.Cursor) { c.Step = -3 },
		"step 5, global batch size 0":            func(c *sampler.Cursor) { c.Global = 0 },
	} {
		changed := c
		change(&changed)
		if at, err := d.Resume(changed); err == nil || !strings.Contains(err.Error(), want) || at != (sampler.Cursor{}) {
			t.Errorf("Resume(%+v) = %v, %v; want an error containing %q", changed, at, err, want)
		}
	}
	d.Rank = 3
	if _, err := d.Resume(c); !reflect.DeepEqual(err, d.Validate()) {
		t.Errorf("Resume with an invalid rank returned error %v, want %v", err, d.Validate())
	}
}

// If the saved position is not a multiple of the new global batch size, Resume returns an error that suggests the
// nearest compatible checkpoints and batch sizes.
func TestResumeErrorSuggestsAlternatives(t *testing.T) {
	for _, tt := range []struct {
		n, world, old, step, global int
		want                        string
	}{
		{60000, 2, 128, 100, 96, "sampler: the saved state is at position 12800 of epoch 3 (step 100 with global batch size 128), but that position is not a multiple of the new global batch size 96; resume from a checkpoint at step 99 (position 12672) or step 102 (position 13056), or resume from this checkpoint with global batch size 80 or 100"},
		// The position is a multiple of 96, so Resume succeeds.
		{60000, 2, 128, 468, 96, "a checkpoint at step 468 (position 59904) or"},
		{60000, 2, 128, 467, 96, "a checkpoint at step 465 (position 59520) or step 468 (position 59904), or resume from this checkpoint with global batch size 64 or 128"},
		{60000, 2, 128, 467, 100, "a checkpoint at step 450 (position 57600) or the end of the epoch, or"},
		{60000, 2, 128, 3, 512, "a checkpoint at step 0 (position 0) or step 4 (position 512), or resume from this checkpoint with global batch size 384"},
		{60000, 90, 128, 1, 96, "step 0 (position 0) or step 3 (position 384), or resume from this checkpoint with global batch size 128"},
		// No compatible batch size is large enough for 200 ranks.
		{60000, 200, 128, 1, 300, "step 0 (position 0) or step 75 (position 9600)"},
	} {
		d := sampler.Distributed{Order: sampler.Shuffled(tt.n), World: tt.world, Global: tt.global}
		c := sampler.Distributed{Order: d.Order, Global: tt.old}.Cursor(3, tt.step)
		at, err := d.Resume(c)
		if c.Step*tt.old%tt.global == 0 {
			if err != nil || at != d.Cursor(3, c.Step*tt.old/tt.global) {
				t.Errorf("%+v: Resume = %v, %v; want a cursor at the same position", tt, at, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: %v, want %q", tt, err, tt.want)
		}
	}
}

// Resume handles positions near math.MaxInt without integer overflow.
func TestResumeDoesNotOverflow(t *testing.T) {
	const most = math.MaxInt
	d := sampler.Distributed{Order: sampler.Sequential(most), Tail: sampler.Uneven}
	for _, tt := range []struct {
		old, step, global int
		epoch, want       int    // epoch and step of the new cursor
		err               string // part of the error, if one is expected
	}{
		{1, most - 1, 1, 0, most - 1, ""},
		{1, most, 1, 1, 0, ""},
		{most, 1, 1, 1, 0, ""},
		{most, most, most, 1, 0, ""},
		{2, most/2 + 1, 3, 1, 0, ""},
		{1, most - 1, most, 0, 0, "step 0 (position 0) or the end of the epoch, or resume from this checkpoint with"},
		{most / 2, 1, most, 0, 0, "step 0 (position 0) or the end of the epoch, or resume from this checkpoint with"},
		{most - 1, 1, most - 2, 0, 0, "step 0 (position 0) or the end of the epoch, or resume from this checkpoint with"},
		{3, most/3 - 1, 2, 0, 0, "or resume from this checkpoint with global batch size 1 or 3"},
	} {
		old := d
		old.Global, d.Global = tt.old, tt.global
		at, err := d.Resume(old.Cursor(0, tt.step))
		if tt.err == "" && (err != nil || at != d.Cursor(tt.epoch, tt.want)) || tt.err != "" && (err == nil || !strings.Contains(err.Error(), tt.err)) {
			t.Errorf("Resume = %v, %v; want the result in %+v", at, err, tt)
		}
	}
}

func TestFingerprintDependsOnSettingsButNotRank(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Shuffled(1000), Seed: 1, Global: 12}
	want := d.Fingerprint(0)
	for rank := range 5 {
		same := d
		same.Rank, same.World = rank, 5
		if got := same.Fingerprint(0); got != want {
			t.Errorf("rank %d of 5: %x, want %x", rank, got, want)
		}
	}
	seen := map[uint64]string{want: "the first"}
	for name, f := range map[string]func(d *sampler.Distributed) (epoch int){
		"epoch":  func(d *sampler.Distributed) int { return 1 },
		"seed":   func(d *sampler.Distributed) int { d.Seed = 2; return 0 },
		"tail":   func(d *sampler.Distributed) int { d.Tail = sampler.Drop; return 0 },
		"global": func(d *sampler.Distributed) int { d.Global = 0; return 0 },
		"length": func(d *sampler.Distributed) int { d.Order = sampler.Shuffled(1001); return 0 },
		"kind":   func(d *sampler.Distributed) int { d.Order = sampler.Torch(1000); return 0 },
		"sample": func(d *sampler.Distributed) int { d.Order = alteredOrder{d.Order, 999}; return 0 },
	} {
		changed := d
		epoch := f(&changed)
		got := changed.Fingerprint(epoch)
		if seen[got] != "" {
			t.Errorf("a change of the %s has the same fingerprint as %s", name, seen[got])
		}
		seen[got] = name
	}
}

// alteredOrder wraps an Order and changes the sample at position pos, without changing the result of String.
type alteredOrder struct {
	sampler.Order
	pos int
}

func (c alteredOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	at := c.Order.Epoch(seed, epoch)
	return func(pos int) int {
		if pos == c.pos {
			return at(pos) ^ 1
		}
		return at(pos)
	}
}

// Fingerprint hashes every position of a short epoch, and 65,536 evenly spaced positions of a longer epoch.
func TestFingerprintHashesEvenlySpacedPositions(t *testing.T) {
	for _, n := range []int{0, 1, 100, 65536, 65537, 100000, 1 << 40, math.MaxInt} {
		var seen []int
		sampler.Distributed{Order: recordingOrder{sampler.Sequential(n), &seen}}.Fingerprint(0)
		if len(seen) != min(n, 65536) {
			t.Errorf("hashed %d of %d positions, want %d", len(seen), n, min(n, 65536))
		}
		for i := 1; i < len(seen); i++ {
			if gap := seen[i] - seen[i-1]; gap < n/65536 || gap > n/65536+1 || gap < 1 {
				t.Fatalf("%d positions: %d was hashed after %d, want even spacing", n, seen[i], seen[i-1])
			}
		}
		if len(seen) > 0 && (seen[0] != 0 || seen[len(seen)-1] < n-1-n/65536-1) {
			t.Errorf("%d positions: only those from %d to %d are hashed", n, seen[0], seen[len(seen)-1])
		}
	}
}

// recordingOrder wraps an Order and records the positions that are read.
type recordingOrder struct {
	sampler.Order
	seen *[]int
}

func (s recordingOrder) Epoch(seed uint64, epoch int) func(pos int) int {
	at := s.Order.Epoch(seed, epoch)
	return func(pos int) int { *s.seen = append(*s.seen, pos); return at(pos) }
}

// The zero Cursor resumes at the first step, and CursorAfter(step) resumes at the following step.
func TestCursorAfter(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Shuffled(30), Seed: 5, Global: 8, Rank: 1, World: 3}
	var saved sampler.Cursor
	for epoch := range 2 {
		for step := range d.Batches().Epoch(epoch, 0) {
			if at, err := d.Resume(saved); err != nil || at != d.Cursor(epoch, step.Index) {
				t.Fatalf("%+v resumes at %+v, %v; want step %d of epoch %d", saved, at, err, step.Index, epoch)
			}
			saved = d.CursorAfter(step)
		}
	}
}

func TestResumeFromStepPastEndOfEpoch(t *testing.T) {
	d := sampler.Distributed{Order: sampler.Torch(20480), World: 2, Global: 64}
	for _, step := range []int{322, 500, 639, 641, math.MaxInt} {
		if at, err := d.Resume(d.Cursor(3, step)); err == nil || !strings.Contains(err.Error(), "epoch 3, but an epoch has only 320 steps") {
			t.Errorf("Resume at step %d = %v, %v; want an error that an epoch has only 320 steps", step, at, err)
		}
	}
	for _, step := range []int{320, 321, 640, 1280} { // 640 and 1280 are the epoch's length in half and quarter batches
		if at, err := d.Resume(d.Cursor(3, step)); err != nil || at != d.Cursor(4, 0) {
			t.Errorf("step %d: %v, %v, want the next epoch", step, at, err)
		}
	}
}

// A cursor saved at the end of an epoch stays valid after the world size changes, even though dropping the tail can
// make the epoch one step shorter.
func TestResumeAtEpochEndWithDifferentWorldSize(t *testing.T) {
	for n := range 30 {
		for _, tail := range []sampler.Tail{sampler.Pad, sampler.Drop, sampler.Uneven} {
			for world := 1; world <= 4; world++ {
				old := sampler.Distributed{Order: sampler.Shuffled(n), World: world, Tail: tail, Global: 6}
				now := sampler.Distributed{Order: old.Order, World: 5, Tail: tail, Global: 6}
				if _, err := now.Resume(old.Cursor(0, old.Steps())); err != nil {
					t.Errorf("%+v: %v", old, err)
				}
			}
		}
	}
}
