package engine

import (
	"github.com/shardfeed/shardfeed/internal/waiting/pace"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
)

// This file chooses the prefetch depth: the number of batches that are read ahead of the training loop.

// LoaderConfig returns the Config of the pipeline's loader. Pass it to loader.New, with [Pipeline.Plan] and
// [Pipeline.Read], to create a custom loader that shares the pipeline's tuning of workers and prefetching.
func (p *Pipeline) LoaderConfig() loader.Config { return p.loader.Config() }

// Prefetch implements pipeline.Pipeline.Prefetch.
func (p *Pipeline) Prefetch() loader.Config {
	return loader.Config{Workers: p.cfg.Workers, Prefetch: p.cfg.Prefetch}
}

// imagePrefetch is the number of batches of images that keeps the decoder busy, since one batch uses all cores.
const imagePrefetch = 4

// initialPrefetch returns the depth at which the loader starts if Config.Prefetch is 0. Pinned memory is scarce, and
// batches of images are large, so in that case it starts low.
func (p *Pipeline) initialPrefetch() int {
	if p.pinsOnlyImages() {
		return min(p.defaultPrefetch(), imagePrefetch)
	}
	return p.defaultPrefetch()
}

// pinsOnlyImages reports whether the pipeline only decodes images, into the memory of a pinned.Pool.
func (p *Pipeline) pinsOnlyImages() bool {
	_, isPool := p.cfg.Alloc.(interface{ Stats() pinned.PoolStats })
	return isPool && p.onlyDecodesImages()
}

// onlyDecodesImages reports whether the image decoder is the only processor of a batch. The other kind of processor
// is Config.Transform.
func (p *Pipeline) onlyDecodesImages() bool {
	return len(p.batches.processors) > 0 && p.cfg.Transform == nil
}

// newLoaderConfig returns the configuration for the pipeline's loader. userPrefetch is the prefetch depth that the
// user requested, or 0 to choose it automatically.
func (p *Pipeline) newLoaderConfig(userPrefetch int) loader.Config {
	cfg := loader.Config{
		Workers:       p.cfg.Workers,
		AutoWorkers:   p.cfg.AutoWorkers,
		PrefetchBytes: p.cfg.PrefetchBytes,
	}
	if userPrefetch != 0 {
		cfg.Prefetch = userPrefetch // fixes the depth
		return cfg
	}
	defaultDepth := p.cfg.Prefetch // the caller has set it to the result of initialPrefetch
	cfg.MinPrefetch = defaultDepth // the loader starts at this depth, and may increase it
	// If it starts low to save pinned memory, let it reach the depth that it would have in other memory.
	if p.pinsOnlyImages() && cfg.PrefetchBytes == 0 {
		cfg.PrefetchBytes = max(pace.DefaultBytes, p.defaultPrefetch()*p.rowBytes()*p.plan().batches.Size)
	}
	// Streams size their buffers by the depth, so it must stay fixed.
	if p.set.HasStreams() {
		cfg.Prefetch = defaultDepth
	}
	return cfg
}

// defaultPrefetch returns the number of batches to read ahead if Config.Prefetch is 0 and memory is not scarce.
func (p *Pipeline) defaultPrefetch() int {
	// With Packing.Keep, packed token rows carry extra columns such as images. A batch may then be hundreds of
	// megabytes, but is cheap to build, so a few are enough.
	if p.set.HasKeptColumns() {
		return 4
	}
	batchesIn := func(bytes int) int { return bytes / p.rowBytes() / p.plan().batches.Size }
	// Read ahead a fixed number of bytes. If batches are small, that is many of them, so the training loop and
	// the workers seldom wait for each other.
	targetBytes := 8 << 20
	if p.set.Packed() { // batches of packed tokens are larger
		targetBytes = 32 << 20
	}
	const maxSmallBatches = 32
	batches := min(maxSmallBatches, batchesIn(targetBytes))
	batches = max(batches, 2*p.cfg.Workers) // keep all workers busy, even if batches are large
	// Images need fewer batches than that, so save memory.
	if p.onlyDecodesImages() {
		imageLimit := max(imagePrefetch, batchesIn(1<<30))
		batches = min(batches, imageLimit)
	}
	return batches
}

// rowBytes estimates the size of a row in a batch.
func (p *Pipeline) rowBytes() int {
	const imageBytes = 1 << 19 // roughly one decoded image
	table := p.firstTable()
	if table == nil || p.hasBuckets() || p.columnsPending { // the size is unknown, so assume a large row
		return imageBytes
	}
	bytes, ragged := 8, false // the estimate starts above 0, because the caller divides by it
	for _, c := range p.columns {
		bytes += c.RowBytes()
		ragged = ragged || c.Ragged()
		if c.Kind == "size" { // this column accompanies images of varying size
			bytes += imageBytes
		}
	}
	if ragged { // variable-length columns have no fixed size, so add the average stored size of a row
		bytes += int(table.Bytes()) / max(1, table.Len())
	}
	return bytes
}
