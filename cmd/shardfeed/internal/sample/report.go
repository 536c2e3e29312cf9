package sample

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/cmd/shardfeed/internal/cli"
	"github.com/shardfeed/shardfeed/sampler"
)

// qualityReport describes how well a sampling order mixes the shards during an epoch, and how many shards must be
// open at once.
type quality struct {
	Order   string `json:"order"`
	Samples int    `json:"samples"`
	Shards  int    `json:"shards"` // number of non-empty shards
	Batch   int    `json:"batch"`  // size of the global batch

	// ShardsPerBatch summarizes the number of distinct shards in each full global batch. Expected is the mean that a
	// full shuffle would achieve.
	Distinct struct {
		Mean     float64 `json:"mean"`
		Min      int     `json:"min"`
		Expected float64 `json:"expected"`
	} `json:"shards_per_batch"`
	Most struct {
		Mean float64 `json:"mean"`
		Max  int     `json:"max"`
	} `json:"most_rows_of_a_shard_in_a_batch"`
	// ChiSquare measures how random the distances between successive rows read from the same shard are. It is the
	// reduced chi-square statistic, which is about 1 for a random order, or nil if there are too few rows.
	Neighbours *float64 `json:"neighbours_chi_square"`

	// ShardsPerRankBatch is the mean number of distinct shards in the selected rank's batches.
	OfRank float64 `json:"shards_per_rank_batch"`
	// FractionFetched is the fraction of the dataset's rows stored in shards that the rank reads.
	Share float64 `json:"share_fetched"`

	Orders []orderSummary `json:"orders"`

	// The selected rank and the world size, followed by the rank's peak number of open shards and the number of times
	// it opens a shard.
	Rank  int `json:"rank"`
	World int `json:"world"`
	Open  int `json:"shards_open"`
	Loads int `json:"shard_loads"`
}

// orderSummary holds the key statistics from a qualityReport, for comparing sampling orders.
type orderSummary struct {
	Name     string  `json:"name"`
	Distinct float64 `json:"shards_per_batch"`
	OfRank   float64 `json:"shards_per_rank_batch"`
	Open     int     `json:"shards_open"`
	Share    float64 `json:"share_fetched"`
}

// measureQuality simulates one epoch of the sampler d and reports how well it mixes the shards. rows holds the row
// count of each shard.
func measure(d sampler.Distributed, epoch int, rows []int, progress func(done, total int)) quality {
	rows = slices.DeleteFunc(slices.Clone(rows), func(n int) bool { return n == 0 })
	n := d.Order.Len()
	q := quality{Order: d.Order.String(), Samples: n, Shards: len(rows), Batch: d.Global, Rank: d.Rank, World: d.World}
	first := make([]int, len(rows)+1) // the first sample of each shard
	for shard, r := range rows {
		first[shard+1] = first[shard] + r
		q.Distinct.Expected += 1 - math.Pow(1-float64(r)/float64(n), float64(d.Global))
	}
	at := d.Order.Epoch(d.Seed, epoch)
	near := neighbours{rows: rows, last: make([]int, len(rows)), spread: rand.New(rand.NewPCG(0, 0))}
	batch := make([]int, len(rows)) // rows from each shard in the current batch
	var distinct, most, sumDistinct, sumMost, batches int
	q.Distinct.Min = len(rows)
	for pos := range n {
		sample := at(pos)
		next, _ := slices.BinarySearch(first, sample+1)
		shard := next - 1
		near.add(shard, sample-first[shard])
		batch[shard]++
		if batch[shard] == 1 {
			distinct++
		}
		most = max(most, batch[shard])
		if (pos+1)%d.Global == 0 {
			batches++
			sumDistinct += distinct
			q.Distinct.Min = min(q.Distinct.Min, distinct)
			sumMost += most
			q.Most.Max = max(q.Most.Max, most)
			clear(batch)
			distinct, most = 0, 0
			progress(pos+1, n)
		}
	}
	q.Distinct.Mean, q.Most.Mean = float64(sumDistinct)/float64(batches), float64(sumMost)/float64(batches)
	q.Neighbours = near.chiSquare()
	q.measureRank(d, epoch, first)
	return q
}

// measureRank simulates one epoch for rank d.Rank and fills in the per-rank statistics of q. shardStarts holds the
// index of each shard's first sample, followed by the total sample count.
func (q *quality) measureRank(d sampler.Distributed, epoch int, first []int) {
	reader := openings{idle: q.Samples / 20, last: make([]int, q.Shards)}
	complete := q.Samples / d.Global
	distinct := 0
	fetched := 0
	d.Tail = sampler.Uneven
	for step := range d.Batches().Epoch(epoch, 0) {
		begin := step.Index * d.Global
		for row, sample := range step.Samples {
			next, _ := slices.BinarySearch(first, sample+1)
			shard := next - 1
			if reader.last[shard] == 0 {
				fetched += first[next] - first[shard]
			}
			if reader.last[shard] <= begin && step.Index < complete {
				distinct++
			}
			reader.read(shard, begin+row*d.World+d.Rank)
		}
	}
	q.Open, q.Loads = reader.most(), len(reader.opened)
	q.OfRank, q.Share = float64(distinct)/float64(complete), float64(fetched)/float64(q.Samples)
}

// distanceHistogram counts the distances between successive rows read from the same shard, modulo the shard's row
// count.
type neighbours struct {
	rows   []int
	last   []int // for each shard, one plus the last row read, or 0 if none
	spread *rand.Rand
	cells  [64]int
	pairs  int
}

func (n *neighbours) add(shard, row int) {
	rows, last := n.rows[shard], n.last[shard]
	if last > 0 && rows > 1 {
		// In a random order, all nonzero distances are equally likely. Random jitter spreads the few possible
		// distances of a short shard over all bins.
		difference := (row - (last - 1) + rows) % rows
		share := (float64(difference-1) + n.spread.Float64()) / float64(rows-1)
		n.cells[min(int(share*float64(len(n.cells))), len(n.cells)-1)]++ // fraction may round up to 1
		n.pairs++
	}
	n.last[shard] = row + 1
}

// chiSquare returns the histogram's reduced chi-square statistic against a uniform distribution, or nil if there are
// too few observations.
func (n *neighbours) chiSquare() *float64 {
	want, chi := float64(n.pairs)/float64(len(n.cells)), 0.0
	if want < 10 {
		return nil
	}
	for _, c := range n.cells {
		chi += (float64(c) - want) * (float64(c) - want) / want
	}
	chi /= float64(len(n.cells) - 1)
	return &chi
}

// openShardTracker simulates when a rank opens and closes shards. Time is measured as the position in the sampling
// order. A shard is closed if its next read is more than maxIdle positions away.
type openings struct {
	idle           int
	last           []int // for each shard, one plus the position of its last read, or 0 if none
	opened, closed []int // positions at which a shard was opened or closed
}

func (o *openings) read(shard, pos int) {
	last := o.last[shard]
	if last > 0 && pos-last > o.idle {
		o.closed = append(o.closed, last)
	}
	if last == 0 || pos-last > o.idle {
		o.opened = append(o.opened, pos)
	}
	o.last[shard] = pos + 1
}

// most returns the largest number of shards open at the same time.
func (o *openings) most() (most int) {
	closed := slices.Clone(o.closed)
	for _, last := range o.last {
		if last > 0 {
			closed = append(closed, last)
		}
	}
	slices.Sort(closed)
	gone := 0
	for i, pos := range o.opened {
		for closed[gone] <= pos {
			gone++
		}
		most = max(most, i+1-gone)
	}
	return most
}

func (q quality) print(w io.Writer) error {
	random := "unknown, too few rows"
	if q.Neighbours != nil {
		random = fmt.Sprintf("%.2f (about 1 is random, above 2 is not)", *q.Neighbours)
	}
	orders := ""
	for _, o := range q.Orders {
		orders += fmt.Sprintf("%-12s %17.1f %18.1f %7d %16.1f %%\n", o.Name, o.Distinct, o.OfRank, o.Open, 100*o.Share)
	}
	_, err := fmt.Fprintf(w, `%s in %s
order %s

Mixing: a batch of %d samples should come from many shards.
  shards in a batch        %.1f on average, at least %d (full shuffle: %.1f)
  samples from one shard   %.1f on average, at most %d
  order within a shard     %s
  shards in a rank's batch %.1f on average

Reading: rank %d of %d needs memory or downloads for each open shard.
  open at the same time    %d
  opened in the epoch      %d
  share of the data        %.1f %%
A shard is closed if it isn't read for a twentieth of the epoch.

order        shards in a batch  in a rank's batch    open  share of the data
%s`, cli.Count(q.Samples, "sample"), cli.Count(q.Shards, "shard"), q.Order,
		q.Batch, q.Distinct.Mean, q.Distinct.Min, q.Distinct.Expected, q.Most.Mean, q.Most.Max, random, q.OfRank,
		q.Rank, q.World, q.Open, q.Loads, 100*q.Share, orders)
	return err
}
