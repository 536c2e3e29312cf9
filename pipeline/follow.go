package pipeline

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// follow makes the cache follow the plan. A cache that is too small for the first steps is an
// error if all rows are shuffled. A selection or a sequential pass, such as a test set, goes on
// without looking ahead.
func (p *Pipeline) follow() error {
	p.warnOfOrder()
	err := p.reader.Follow(p.plan.Epoch)
	if err == nil || p.cfg.Select == nil && p.cfg.Order != "sequential" {
		return err
	}
	p.cfg.Warn(fmt.Sprintf("reading will be slow: %v", err))
	return nil
}

// warnOfOrder warns if the order wastes downloads or padding.
func (p *Pipeline) warnOfOrder() {
	c := p.cfg
	name, _, _ := strings.Cut(cmp.Or(c.Order, "shuffled"), ":")
	if buckets, sorted := p.set.Sorted(); buckets && !sorted && p.plan.batches.Size > 1 {
		c.Warn("a batch has buckets of very different lengths, and pads all to the longest: set Config.BatchSize to 1, and accumulate gradients")
	}
	if cause := p.set.Scattered(); cause != "" && (name == "streaming" || name == "interleaved") {
		c.Warn(fmt.Sprintf("%s ignores the shards, so each machine reads or downloads most of them despite the order %s: for data that a machine can't hold, use only ascending selections, split, concat and pack, and then mix", cause, name))
		return
	}
	remote := 0
	for _, t := range p.set.Tables() {
		if t.Remote() {
			remote += len(t.Rows())
		}
	}
	oneMachine := c.World < 2 || os.Getenv("LOCAL_WORLD_SIZE") == strconv.Itoa(c.World)
	if remote > 1 && !oneMachine && c.Sampler == nil && name != "streaming" && name != "sequential" {
		c.Warn(fmt.Sprintf(`with the order %s, each machine downloads far more than its share of the %d shards: if the ranks run on several machines, use Config.Order="streaming"`, name, remote))
	}
}
