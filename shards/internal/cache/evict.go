package cache

import (
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/cachedir"
)

// makeRoom removes pieces from the disk until there is room for piece i. It keeps those
// that are needed at or before a step, and returns false if there is no room then. The
// caller holds p.mu.
func (p *pieces) makeRoom(i, step int) bool {
	if p.all[i].onDisk {
		return true
	}
	need := p.all[i].bytes
	for p.disk+need > p.budget {
		victim := p.victim(step)
		if victim < 0 {
			return false
		}
		p.remove(victim)
	}
	// If other processes fill the disk, each gives back twice what it takes.
	for removed := int64(0); removed < 2*need && p.diskFull(need); {
		victim := -1
		if step != never {
			victim = p.victim(max(step, p.future.soon()))
		}
		if victim < 0 {
			return false
		}
		removed += p.all[victim].bytes
		p.remove(victim)
	}
	return true
}

// shrink removes pieces that are needed after a step, until the others have this many bytes. The
// caller holds p.mu.
func (p *pieces) shrink(bytes int64, step int) {
	for p.disk > bytes {
		victim := p.victim(step)
		if victim < 0 {
			return
		}
		p.remove(victim)
	}
}

// giveBack removes an eighth of the pieces on disk, those that are needed last.
func (p *pieces) giveBack() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shrink(p.disk-p.disk/8, -1)
	p.moved.Broadcast()
}

// diskFull reports whether the disk has no room for some bytes. The caller holds p.mu.
func (p *pieces) diskFull(bytes int64) bool {
	for i := range p.all {
		if x := &p.all[i]; x.loading != nil && x.own {
			bytes += x.bytes
		}
	}
	free, _ := cachedir.DiskFree(filepath.Dir(p.set.dir))
	return free-bytes < p.spare
}

// remove removes a piece from the disk. The caller holds p.mu.
func (p *pieces) remove(i int) {
	x := &p.all[i]
	if x.Table != nil {
		x.Table.Close()
		x.Table = nil
	}
	// Another process may need it: it decodes it again.
	cachedir.RemovePart(p.set.partDir(i))
	x.onDisk = false
	p.disk -= x.bytes
}

// victim returns the piece to remove next, or -1 if all are needed at or before a step.
func (p *pieces) victim(step int) int {
	var free []int
	for i := range p.all {
		if x := &p.all[i]; x.onDisk && x.users == 0 && x.loading == nil {
			free = append(free, i)
		}
	}
	if len(free) == 0 {
		return -1
	}
	if p.future != nil {
		i, when := p.future.last(free)
		if when <= step {
			return -1
		}
		return i
	}
	return slices.MinFunc(free, func(a, b int) int { return p.all[a].used - p.all[b].used })
}
