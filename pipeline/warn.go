package pipeline

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/pipeline/internal/lanes"
	"github.com/shardfeed/shardfeed/pipeline/internal/stream"
	"github.com/shardfeed/shardfeed/shards"
)

// warnOfOrder warns if the order wastes downloads or padding.
func (d *openData) warnOfOrder(p *plan) {
	c, name := d.cfg, d.cfg.orderName()
	if buckets, sorted := d.set.Sorted(); buckets && !sorted && p.batches.Size > 1 {
		c.Warn("a batch has buckets of very different lengths, and pads all to the longest: set Config.BatchSize to 1, and accumulate gradients")
	}
	if cause := d.set.Scattered(); cause != "" && (name == "streaming" || name == "interleaved") {
		c.Warn(fmt.Sprintf("%s ignores the shards, so each machine reads or downloads most of them despite the order %s: for data that a machine can't hold, use only ascending selections, split, concat and pack, and then mix", cause, name))
		return
	}
	machines := 1 + (c.World-1)/c.localRanks() // an upper bound, since the number of local ranks may be unknown
	if machines < 2 || c.Sampler != nil || name == "sequential" {
		return
	}
	remote := 0
	for i, t := range d.set.Tables() {
		isHead := func(s *stream.Stream) bool { return s.Head() == t }
		if !t.Remote() || slices.ContainsFunc(d.set.Streams(), isHead) {
			continue
		}
		remote += max(len(t.Rows()), len(t.Units()))
		if name == "streaming" && t.Len() > 0 && tooCoarse(t, machines) {
			c.Warn(fmt.Sprintf("source %d: a file or row group is downloaded whole, and the largest has more than one machine's share of the rows: if the ranks run on several machines, make smaller shards with shardfeed convert", i))
		}
	}
	if remote > 1 && name != "streaming" {
		c.Warn(fmt.Sprintf(`with the order %s, each machine downloads far more than its share of the %d shards: if the ranks run on several machines, use Config.Order="streaming:auto"`, name, remote))
	}
}

// warnOfLanes warns if "streaming:auto" has chosen too few lanes for sorted data.
func (d *openData) warnOfLanes(p *plan) {
	if d.set.HasStreams() {
		return
	}
	chosen, global := p.runState.Lanes(), p.sampler.Global
	if chosen == 0 || d.set.Len() == 0 {
		return
	}
	what := "the data"
	if !lanes.TooFew(chosen, global) {
		what, chosen = p.runState.Starved(global)
	}
	if what != "" {
		d.cfg.Warn(fmt.Sprintf("the order %s reads only %s of %s at a time, for a global batch of %d, since its shards are few or large: that spoils training if it is sorted, such as by class. If so, make smaller, shuffled shards once with shardfeed convert --shuffle", StreamingAuto, plural(chosen, "shard"), what, global))
	}
}

// tooCoarse reports whether the largest unit of a table exceeds one machine's share by more than 128 MiB.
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
