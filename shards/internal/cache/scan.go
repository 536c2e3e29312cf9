package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/internal/runs"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// scan finds the columns of a data set, its parts and its shards.
type scan struct {
	*dataset
	notes   *notes
	account *cachedir.Account // nil if no rows are kept
	// reuses is called if notes make some counting needless. It may be nil.
	reuses func()

	members   []member
	stretches []stretch // the members of each part
	counts    []*count  // of each part; nil if it needs none
	types     []format.Column
	nested    atomic.Bool  // see format.WatchNested
	growth    atomic.Int64 // how many times larger than its file the last part was
	said      sync.Once
}

// stretch is the members from first to end-1.
type stretch struct{ first, end int }

// errShare ends a scan that does only a share of the work.
var errShare = errors.New("the share is done")

// mine reports whether this process reads file or part i.
func (s *scan) mine(i int) bool { return s.opts.indexer == nil || s.opts.indexer.mine(i) }

func (s *scan) partial() bool { return s.opts.indexer != nil && s.opts.indexer.parts > 1 }

// announce warns of long work on remote files that an index avoids.
func (s *scan) announce(work string) {
	if s.remote() && s.opts.indexer == nil {
		s.said.Do(func() {
			s.warn([]string{fmt.Sprintf("%s: %s before the first batch, on each machine: to avoid that, run shardfeed index once, and open the index", s.path, work)})
		})
	}
}

// announceReading is announce for reading so many bytes.
func (s *scan) announceReading(bytes int64, why string) {
	if bytes > Small {
		s.announce(fmt.Sprintf("downloading %s to %s", disk.FormatSize(bytes), why))
	}
}

// run sets about and types.
func (s *scan) run(ctx context.Context) (err error) {
	opening, warnings := format.Collect(ctx)
	if err := s.list(opening); err != nil {
		return err
	}
	if len(s.opts.Retype.Categories) > 0 {
		if s.about.Categories, err = s.findCategories(opening, s.opts.Retype); err != nil {
			return err
		}
	}
	s.about.Warnings = warnings()
	counted := false
	for i := range s.members {
		m := &s.members[i]
		if s.opts.Retype.Any() {
			m.Part = s.retyper().part(m.Part)
		}
		if counted = counted || m.counted(); !m.counted() {
			s.types = merge(s.types, m.Columns, format.Merge, m.Name)
		}
	}
	if s.about.Counted = counted; !counted && s.partial() {
		return errShare
	} else if !counted {
		if err := s.settle(ctx); err != nil {
			return err
		}
	}
	shards := joinSmall(s.members, nil)
	err = s.count(ctx, joinSmall(s.members, s.earlier))
	if err == nil && !s.setShards(shards) {
		if err = s.count(ctx, shards); err == nil {
			s.setShards(shards)
		}
	}
	if err != nil {
		return err
	}
	return s.widen(ctx)
}

// joined is a note on a part that has several members.
type joined struct {
	Members int
	Key     string
}

// earlier returns how many members an earlier scan has joined from this one on, or 0. Joining them
// again keeps a new file from shifting all parts behind it.
func (s *scan) earlier(first int) int {
	var j joined
	if s.opts.indexer != nil || !s.notes.get("joined-"+s.members[first].key, &j) || first+j.Members > len(s.members) || j.Key != s.keyOf(stretch{first, first + j.Members}) {
		return 0
	}
	return j.Members
}

func (s *scan) keyOf(r stretch) string {
	keys := make([]string, 0, r.end-r.first)
	for i := r.first; i < r.end; i++ {
		keys = append(keys, s.members[i].key)
	}
	return keyOf(keys...)
}

// setParts makes a part of each stretch.
func (s *scan) setParts(stretches []stretch) {
	s.stretches, s.counts, s.about.Parts = stretches, make([]*count, len(stretches)), nil
	categories := keyOf(fmt.Sprintf("%q", s.about.Categories))
	for _, r := range stretches {
		members, key := s.members[r.first:r.end], s.keyOf(r)
		p := newPart(members[0].Name, r)
		p.First, p.Last, p.Key = members[0].at, members[len(members)-1].at, keyOf(key, categories)
		for i := range members {
			p.Rows[0], p.Bytes = p.Rows[0]+members[i].Rows, p.Bytes+members[i].Bytes-members[i].Skipped
			p.Input += inputOf(members[i].Part)
		}
		if file := members[0].File; file.Name != "" {
			file.Name = cachedir.Absolute(file.Name)
			p.File = &file
		}
		if s.about.Parts = append(s.about.Parts, p); len(stretches) < len(s.members) && s.opts.indexer == nil {
			s.notes.put("joined-"+members[0].key, joined{len(members), key})
		}
	}
}

// newPart returns a part without rows. Its directory has the same name in every process, however
// the other members are joined.
func newPart(firstName string, r stretch) partInfo {
	if n := r.end - r.first; n > 1 {
		return partInfo{Name: fmt.Sprintf("%s and %d more", firstName, n-1), Dir: fmt.Sprintf("%05d-%d/shards", r.first, n), Rows: []int{0}}
	}
	return partInfo{Name: firstName, Dir: fmt.Sprintf("%05d/shards", r.first), Rows: []int{0}}
}

// sizes returns the rows and the decoded bytes of each member.
func (s *scan) sizes() (rows []int, bytes []int64) {
	for i, r := range s.stretches {
		if c := s.counts[i]; c != nil {
			rows, bytes = append(rows, c.Rows...), append(bytes, c.Bytes...)
			continue
		}
		for k := r.first; k < r.end; k++ {
			rows, bytes = append(rows, s.members[k].Rows), append(bytes, s.members[k].Bytes)
		}
	}
	return rows, bytes
}

// surelyOneShard is half the size at which counted rows are cut into several shards.
const surelyOneShard = 64 << 20

// setShards sets the boundaries that the shards have if each stretch is decoded as one part. Saved
// positions depend on them. It returns false if only counting these very stretches tells them.
func (s *scan) setShards(stretches []stretch) bool {
	rows, bytes := s.sizes()
	s.about.Shards, s.about.Bytes = nil, sum(bytes)
	for _, r := range stretches {
		i, ok := slices.BinarySearchFunc(s.stretches, r, func(a, b stretch) int { return a.first - b.first })
		if ok && s.stretches[i] == r {
			s.about.Shards = append(s.about.Shards, s.about.Parts[i].Rows...)
		} else if s.members[r.first].Rows >= 0 || sum(bytes[r.first:r.end]) < surelyOneShard {
			s.about.Shards = append(s.about.Shards, sum(rows[r.first:r.end]))
		} else {
			return false
		}
	}
	s.about.Units = runs.Join(s.about.Shards, s.about.Shards, rows)
	s.joinSlices(rows)
	return true
}

// joinSlices leaves one shard for the slices of an array. rows has the rows of each member.
func (s *scan) joinSlices(rows []int) {
	var wholes []int
	for i, n := range rows {
		if !s.members[i].Continues {
			wholes = append(wholes, 0)
		}
		wholes[len(wholes)-1] += n
	}
	if len(wholes) < len(rows) {
		s.about.Shards = runs.Join(s.about.Shards, s.about.Shards, wholes)
	}
}

func sum[T int | int64](all []T) (n T) {
	for _, v := range all {
		n += v
	}
	return n
}
