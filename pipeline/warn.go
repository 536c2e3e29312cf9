package pipeline

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/shards"
)

// This file warns about sampling orders that do not suit the dataset. For streams, see streamwarn.go.

// warnOfOrder warns if the order wastes downloads or padding.
func (d *openData) warnOfOrder(p *plan) {
	c, name := d.cfg, d.cfg.orderName()
	if buckets, sorted := d.set.Sorted(); buckets && !sorted && p.batches.Size > 1 {
		c.Warn("a batch contains buckets of very different lengths, which are all padded to the longest; " +
			"set Config.BatchSize to 1 and use gradient accumulation")
	}
	if cause := d.set.Scattered(); cause != "" && (name == "streaming" || name == "interleaved") {
		c.Warn(fmt.Sprintf("%s does not preserve shard locality, "+
			"so each machine reads or downloads most shards even with sampling order %q; "+
			"if the dataset is too large for one machine, use only split(), concat(), pack() and "+
			"select() with ascending indices, and call mix() last", cause, name))
		return
	}
	machines := 1 + (c.World-1)/c.localRanks() // an upper bound, since the number of local ranks may be unknown
	if machines < 2 || c.Sampler != nil || name == "sequential" {
		return
	}
	remote := 0 // the number of remote shards, excluding streams
	for i, t := range d.set.Tables() {
		isHead := func(s *stream.Stream) bool { return s.Head() == t }
		if !t.Remote() || slices.ContainsFunc(d.set.Streams(), isHead) {
			continue
		}
		remote += max(len(t.Rows()), len(t.Units()))
		if name == "streaming" && t.Len() > 0 && tooCoarse(t, machines) {
			c.Warn(fmt.Sprintf("source %d: the largest file or row group exceeds one machine's share of the rows, "+
				"but must be downloaded in full; for multi-node training, create smaller shards with shardfeed convert", i))
		}
	}
	if remote > 1 && name != "streaming" {
		c.Warn(fmt.Sprintf(`with sampling order %q, each machine downloads far more than its share of the %d shards; `+
			`for multi-node training, use Config.Order="streaming:auto"`, name, remote))
	}
}

// warnOfLanes warns if "streaming:auto" reads too few shards at a time (lanes) to shuffle sorted data well.
func (d *openData) warnOfLanes(p *plan) {
	if d.set.HasStreams() {
		return
	}
	chosen := p.runState.Lanes()
	global := p.sampler.Global
	if chosen == 0 || d.set.Len() == 0 {
		return
	}
	what := "the dataset"
	if !lanes.TooFew(chosen, global) {
		what, chosen = p.runState.Starved(global)
	}
	if what != "" {
		d.cfg.Warn(fmt.Sprintf("batches may be poorly shuffled: sampling order %q reads only %s of %s at a time "+
			"for a global batch size of %d. If the data is sorted (for example, by class), "+
			"create smaller, shuffled shards with shardfeed convert --shuffle",
			StreamingAuto, plural(chosen, "shard"), what, global))
	}
}

// tooCoarse reports whether a table's largest download unit, such as a file or row group, exceeds one machine's
// share of the data by more than 128 MiB.
func tooCoarse(t *shards.Table, machines int) bool {
	excess := float64(slices.Max(t.Units()))/float64(t.Len()) - 1/float64(machines)
	return excess*float64(t.Bytes()) > 128<<20
}

// plural returns a text such as "1 rank" or "2 ranks".
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
