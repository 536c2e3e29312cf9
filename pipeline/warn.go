package pipeline

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"

	"github.com/shardfeed/shardfeed/shards"
)

// onceEach returns a function that passes each message to warn once. Several
// goroutines may call it at once.
func onceEach(warn func(string)) func(string) {
	var mutex sync.Mutex
	said := map[string]bool{}
	return func(message string) {
		mutex.Lock()
		defer mutex.Unlock()
		if !said[message] {
			said[message] = true
			warn(message)
		}
	}
}

// warnOfOrder warns if the order wastes downloads or padding.
func (p *Pipeline) warnOfOrder() {
	c, name := p.cfg, p.cfg.orderName()
	if buckets, sorted := p.set.Sorted(); buckets && !sorted && p.plan.batches.Size > 1 {
		c.Warn("a batch has buckets of very different lengths, and pads all to the longest: set Config.BatchSize to 1, and accumulate gradients")
	}
	if cause := p.set.Scattered(); cause != "" && (name == "streaming" || name == "interleaved") {
		c.Warn(fmt.Sprintf("%s ignores the shards, so each machine reads or downloads most of them despite the order %s: for data that a machine can't hold, use only ascending selections, split, concat and pack, and then mix", cause, name))
		return
	}
	perMachine, _ := strconv.Atoi(os.Getenv("LOCAL_WORLD_SIZE"))
	machines := 1 + (c.World-1)/max(1, perMachine) // or fewer
	if machines < 2 || c.Sampler != nil || name == "sequential" {
		return
	}
	remote := 0
	for i, t := range p.set.Tables() {
		if !t.Remote() {
			continue
		}
		remote += max(len(t.Rows()), len(t.Units()))
		if name == "streaming" && t.Len() > 0 && tooCoarse(t, machines) {
			c.Warn(fmt.Sprintf("source %d: a file or row group is downloaded whole, and the largest has more than one machine's share of the rows: if the ranks run on several machines, make smaller shards with shardfeed convert", i))
		}
	}
	if remote > 1 && name != "streaming" {
		c.Warn(fmt.Sprintf(`with the order %s, each machine downloads far more than its share of the %d shards: if the ranks run on several machines, use Config.Order="streaming"`, name, remote))
	}
}

// tooCoarse reports whether a unit exceeds one machine's share by more than a small shard.
func tooCoarse(t *shards.Table, machines int) bool {
	excess := float64(slices.Max(t.Units()))/float64(t.Len()) - 1/float64(machines)
	return excess*float64(t.Bytes()) > 128<<20
}
