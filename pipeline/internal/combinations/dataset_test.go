package combinations

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// This file builds the pipeline.Dataset and the pipeline.Config of a case.

func (r *trial) packing() pipeline.Packing {
	p := pipeline.Packing{Length: []int{4, 9, 16}[r.Group%3], Flatten: r.Group/12%2 == 1}
	switch r.Group / 3 % 4 {
	case 1:
		p.Strategy = "concat"
	case 2:
		p.TooLong = "drop"
	case 3:
		p.TooLong, p.Keep = "drop", pipeline.Keep("id")
	}
	return p
}

func (r *trial) bucketSize(n *Node) int { return []int{12, 20, 40}[(r.Group+n.Seed)%3] }

// weights returns the sources of a mixture, by index in n.Inputs, with their weights and the length.
func (r *trial) weights(n *Node) (inputs []int, weights []float64, length int) {
	seed := n.Seed
	if n == r.Data {
		seed += 100 * r.change
	}
	random := rng(seed)
	for i := range n.Inputs {
		inputs, weights = append(inputs, i), append(weights, float64(pick(random, 1, 1, 2, 3, 7, 0)))
	}
	if length = n.N; seed >= 100 && n.N > 0 && random.IntN(3) == 0 {
		length = 1 + random.IntN(40)
	}
	if seed >= 100 && n.Op == "named" {
		inputs = random.Perm(len(inputs))[:1+random.IntN(len(inputs))]
		if r.streams && !slices.ContainsFunc(inputs, func(k int) bool { return n.Inputs[k].has("stream") }) {
			inputs = random.Perm(len(n.Inputs))
		}
		weights = weights[:len(inputs)]
	}
	weights[0] = max(1, weights[0])
	return inputs, weights, length
}

func (r *trial) selection(n *Node, size int) []int {
	random := rng(n.Seed)
	rows := random.Perm(size)[:size-random.IntN(size/2+1)]
	if n.Op == "select" || n.Op == "configselect" && n.Seed%2 == 0 {
		slices.Sort(rows)
	}
	return rows
}

func rowWeights(seed, size int) (w []float64) {
	random := rng(seed)
	for i := range size {
		w = append(w, float64(max(random.IntN(4), 1-i)))
	}
	return w
}

// dataset builds the dataset of n. The intact form has the same samples, but none of them fails.
func (r *trial) dataset(n *Node, intact, measured bool) pipeline.Dataset {
	var inputs []pipeline.Dataset
	for _, k := range n.Inputs {
		inputs = append(inputs, r.dataset(k, intact, measured || n.Op == "pack" || n.Op == "bucket"))
	}
	switch n.Op {
	case "own", "structs":
		return pipeline.Own(fmt.Sprint("own", n.Leaf), customData{n.Leaf, r.BadRead, n.Op == "structs", r.Nulls, intact, measured})
	case "torn":
		return pipeline.Files(r.leafDir(n.Op, n.Leaf), shards.Options{SkipBad: 100})
	case "csv", "csvtorn":
		opts := shards.Options{SkipBad: 100, Columns: []string{"id", "input_ids"}, Matrices: map[string][]string{"input_ids": csvTokenColumns()}}
		return pipeline.Files(r.leafDir(n.Op, n.Leaf), opts)
	case "images", "imagesbad":
		if intact {
			return files(r.leafDir("images", n.Leaf))
		} else if r.SourceLimit {
			return pipeline.Files(r.leafDir(n.Op, n.Leaf), shards.Options{SkipBad: skipLimit})
		}
		return files(r.leafDir(n.Op, n.Leaf))
	case "configselect": // see config
		return inputs[0]
	case "jsonl", "parquet", "shards", "lost":
		if intact && n.Op == "lost" {
			return files(r.leafDir("shards", n.Leaf))
		}
		return files(r.leafDir(n.Op, n.Leaf))
	case "stream", "streamshards", "streamtorn", "streamparquet":
		s := pipeline.Streaming{Length: n.N, Lanes: min(n.M%5, len(leafFiles[n.Leaf])), Window: n.M / 5, Options: shards.Options{SkipBad: 100}}
		if n.Seed > 0 {
			s.Transform = streamTransform(n.Seed)
		}
		return pipeline.Stream(r.leafDir(storedKind(n.Op), n.Leaf), s)
	case "select", "permute":
		return inputs[0].Select(r.selection(n, r.model(n.Inputs[0], measured).n))
	case "split":
		var classes []int
		for i := range n.Seed % 2 * r.model(n.Inputs[0], measured).n {
			classes = append(classes, i%2)
		}
		some, rest := inputs[0].Split(0.6, uint64(n.Seed), classes)
		return r.chooseSide(n, some, rest)
	case "splitshards":
		some, rest := inputs[0].SplitShards(0.6, uint64(n.Seed), nil)
		return r.chooseSide(n, some, rest)
	case "weighted":
		return inputs[0].Weighted(rowWeights(n.Seed, r.model(n.Inputs[0], measured).n), n.N)
	case "concat":
		return pipeline.Concat(inputs...)
	case "mix":
		_, weights, length := r.weights(n)
		return pipeline.Mix(inputs, weights, length)
	case "named":
		var sources []pipeline.Source
		order, weights, length := r.weights(n)
		for i, k := range order {
			sources = append(sources, pipeline.Source{Name: fmt.Sprint("s", k), Data: inputs[k], Weight: weights[i]})
		}
		return pipeline.MixNamed(sources, length)
	case "pack":
		return inputs[0].Pack(r.packing())
	case "bucket":
		return inputs[0].Bucket(r.bucketSize(n), "")
	case "bucketby":
		m := r.model(n.Inputs[0], false)
		lengths := slices.Repeat([]float64{5}, m.n)
		for i, unit := range m.units {
			lengths[i] = float64(len(document(unit[0] / 100).Tokens))
		}
		return inputs[0].BucketBy(pipeline.Bucketing{Size: float64(r.bucketSize(n)), Lengths: lengths})
	}
	panic("unknown operation " + n.Op)
}

func (r *trial) chooseSide(split *Node, some, rest pipeline.Dataset) pipeline.Dataset {
	if wantsRest := split.Seed%3 == 2; wantsRest != (split == r.otherSideOf) {
		return rest
	}
	return some
}

// files returns the same Dataset value for a directory each time.
func files(dir string) pipeline.Dataset {
	d, _ := opened.LoadOrStore(dir, pipeline.Files(dir, shards.Options{}))
	return d.(pipeline.Dataset)
}

var opened sync.Map

const skipLimit = 500

// config returns the settings of a rank. The plain form has no bad rows and no transform.
func (r *trial) config(l Launch, global, rank int, plain bool) pipeline.Config {
	cfg := r.readingConfig(l, global, rank)
	if kind, isCustom := strings.CutPrefix(r.Order, "custom:"); isCustom {
		cfg.Order, cfg.Sampler = "", customSampler(kind)
	}
	if r.Data.Op == "configselect" {
		cfg.Select = r.selection(r.Data, r.model(r.Data.Inputs[0], false).n)
	}
	if plain {
		return cfg
	}
	cfg.DropBad = r.DropBad
	if (r.mayFail() || r.DropBad) && !r.SourceLimit {
		cfg.SkipBad = skipLimit
	}
	if r.Transform != "" || r.BadTransform > 0 {
		cfg.Transform = r.transform(r.Transform)
	}
	return cfg
}

// readingConfig returns the settings that also suit a part of the dataset.
func (r *trial) readingConfig(l Launch, global, rank int) pipeline.Config {
	cfg := pipeline.Config{
		GlobalBatch: global, Accumulation: l.Accum, Rank: rank, World: l.World, Order: r.Order, Seed: uint64(r.Seed), Tail: r.Tail,
		DropLast: r.DropLast, Origins: r.Origins, Workers: l.Workers, Prefetch: l.Prefetch, AutoWorkers: l.Auto,
	}
	if parts := max(1, l.World) * max(1, l.Accum); l.BatchSize && global%parts == 0 {
		cfg.GlobalBatch, cfg.BatchSize = 0, global/parts
	}
	cfg.Warn = r.warn
	if r.Pad {
		cfg.Pad = map[string]float64{"input_ids": 0}
	}
	if r.New {
		return cfg
	}
	cfg.Cache, cfg.Nulls, cfg.PadMultiple, cfg.MaxLength = filepath.Join(root, "cache"), r.Nulls, r.PadMultiple, r.MaxLength
	if l.SmallCache {
		cfg.Cache, cfg.CacheSize = r.smallCache, 64<<10
	}
	if !r.Nulls {
		cfg.Columns = []string{"id", "input_ids"}
	}
	if r.Data.has("images") {
		cfg.Columns, cfg.Images = append(cfg.Columns, "image"), pipeline.Images{Height: imageSize, Width: imageSize}
	}
	return cfg
}

func customSampler(kind string) func(shardSizes []int) (sampler.Order, error) {
	return func(shardSizes []int) (sampler.Order, error) {
		n := 0
		for _, rows := range shardSizes {
			n += rows
		}
		switch {
		case n == 0:
			return sampler.Sequential(0), nil
		case kind == "weighted":
			return sampler.Weighted(rowWeights(1, n), n+2)
		case kind == "subset":
			rows := rng(2).Perm(n)[:n/2+1]
			return sampler.Subset(sampler.Torch(len(rows)), rows)
		}
		return sampler.Exclude(sampler.Shuffled(n), rng(3).Perm(n)[:n/3])
	}
}

func (r *trial) open(cfg pipeline.Config, intact bool) (*pipeline.Pipeline, error) {
	if r.New {
		return pipeline.New(customData{leaf: r.Data.Leaf, bad: r.BadRead, nulls: r.Nulls, intact: intact}, cfg)
	}
	return r.dataset(r.Data, intact, false).Open(context.Background(), cfg)
}
