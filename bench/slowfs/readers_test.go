//go:build linux

package main

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
)

// A readJob specifies which dataset to read, how many batches to read, and the hooks to call along the way.
type readJob struct {
	path            string
	config          pipeline.Config
	onDemand        bool   // disables prefetching
	batches         int    // maximum number of batches to read, or 0 for a whole epoch
	afterIndex      func() // called after an index is written; may be nil
	afterFirstBatch func() // called after the first batch; may be nil
	afterOpen       func() // called after opening the dataset, before reading it
}

func (d dataset) newReadJob(t *testing.T, dir string) readJob {
	j := readJob{path: filepath.Join(dir, d.pattern), batches: 3, afterOpen: func() {}}
	j.config = pipeline.Config{BatchSize: 64, Options: d.options}
	j.config.Cache = t.TempDir()
	j.config.Warn = func(message string) { t.Log(message) }
	return j
}

// A readFunc reads the dataset specified by j and returns a checksum for each batch.
type readFunc func(j readJob, t *testing.T) ([]uint32, error)

func (j readJob) readBatchChecksums(t *testing.T, data pipeline.Dataset) (sums []uint32, err error) {
	p, err := data.Open(t.Context(), j.config)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	j.afterOpen()
	epoch := p.Epoch
	if j.onDemand {
		epoch = loader.New(p.Plan(), p.Read, loader.Config{Prefetch: -1}).Epoch
	}
	for b, err := range epoch(t.Context(), 0, 0) {
		if err != nil {
			return sums, err
		}
		sum := crc32.NewIEEE()
		for _, column := range p.Columns() {
			sum.Write(b.Column(column.Name).Data)
			fmt.Fprint(sum, b.Column(column.Name).Offsets)
		}
		if sums = append(sums, sum.Sum32()); len(sums) == j.batches {
			break
		}
		if len(sums) == 1 && j.afterFirstBatch != nil {
			j.afterFirstBatch()
		}
	}
	return sums, nil
}

func (j readJob) readAsTable(t *testing.T) ([]uint32, error) {
	return j.readBatchChecksums(t, pipeline.Files(j.path, shards.Options{}))
}

func (j readJob) readAsStream(t *testing.T) ([]uint32, error) {
	return j.readBatchChecksums(t, pipeline.Stream(j.path, pipeline.Streaming{Length: tableFiles * fileRows}))
}

// indexAndRead writes an index for the dataset and then reads the dataset through that index. The requests that
// WriteIndex makes are counted as part of opening the dataset.
func (j readJob) indexAndRead(t *testing.T) ([]uint32, error) {
	file := filepath.Join(t.TempDir(), "data.index")
	if _, err := shards.WriteIndex(j.path, file, shards.IndexOptions{Options: j.config.Options}); err != nil {
		return nil, err
	}
	if j.afterIndex != nil {
		j.afterIndex()
	}
	j.path = file
	return j.readAsTable(t)
}

func (j readJob) convertAndRead(t *testing.T) ([]uint32, error) {
	table, err := shards.Open(j.path, j.config.Options)
	if err != nil {
		return nil, err
	}
	defer table.Close()
	j.afterOpen()
	out := filepath.Join(t.TempDir(), "out")
	if _, err := convert.Write(t.Context(), table, out, convert.Options{}); err != nil {
		return nil, err
	}
	return dataset{}.newReadJob(t, out).readAsTable(t)
}

// A readerCase is a test case that pairs a read method with a file format.
type readerCase struct {
	name string
	read readFunc
	data dataset
	// opensAll reports whether opening the dataset reads from every file. If false, opening needs only file metadata.
	opensAll bool
}

var readerCases = []readerCase{
	{"table", readJob.readAsTable, imageFiles, false},
	{"table", readJob.readAsTable, arrowFiles, true},
	{"table", readJob.readAsTable, shardFiles, true},
	{"table", readJob.readAsTable, tokens, false},
	{"table", readJob.readAsTable, parquetData, true},
	{"table", readJob.readAsTable, indexedParquet, false},
	{"stream", readJob.readAsStream, imageFiles, false},
	{"stream", readJob.readAsStream, parquetData, false},
	{"index", readJob.indexAndRead, imageFiles, true},
	{"index", readJob.indexAndRead, parquetData, true},
	{"convert", readJob.convertAndRead, imageFiles, false},
	{"convert", readJob.convertAndRead, arrowFiles, true},
}

func TestReadersOnSlowFileSystem(t *testing.T) {
	mount(t, t.TempDir(), 0) // skip early if mounting is not possible
	folders := map[string]string{}
	for _, u := range readerCases {
		if folders[u.data.name] == "" {
			folders[u.data.name] = u.data.writeToTempDir(t)
		}
		folder := folders[u.data.name]
		t.Run(u.name+"-"+u.data.name, func(t *testing.T) {
			want, err := u.read(u.data.newReadJob(t, folder), t)
			must(t, err)
			t.Run("many", func(t *testing.T) { u.testRequestsAreConcurrent(t, folder, want) })
			t.Run("few", func(t *testing.T) { u.testMaxRequestsLimit(t, folder, want) })
			t.Run("errors", func(t *testing.T) { u.testIOErrors(t, folder) })
		})
	}
}

// countRequests reads the dataset through a slow mount and checks that the batch checksums equal want. It returns
// separate request counts for opening the dataset and for reading its rows.
func (u readerCase) countRequests(t *testing.T, folder string, want []uint32, latency time.Duration, flags ...string) (opening, rows counts) {
	v := mount(t, folder, latency, flags...)
	j := u.data.newReadJob(t, v.dir)
	j.afterOpen = func() { opening = v.readAndResetCounts(t) }
	got, err := u.read(j, t)
	must(t, err)
	if len(got) != j.batches || !slices.Equal(got, want) {
		t.Errorf("the batches have the checksums %x, and %x on the local disk", got, want)
	}
	return opening, v.readAndResetCounts(t)
}

func (u readerCase) testRequestsAreConcurrent(t *testing.T, folder string, want []uint32) {
	const many = 12 // well above what 2 cores and kernel read-ahead would issue
	// With this latency, requests overlap even on a busy machine.
	opening, rows := u.countRequests(t, folder, want, 15*time.Millisecond)
	if got := opening.Metadata.MostInFlight; got < many && u.data.name != indexedParquet.name {
		t.Errorf("opening had at most %d stats and opens in flight, want %d or more", got, many)
	}
	if got := opening.Reads.MostInFlight; u.opensAll && got < many {
		t.Errorf("opening had at most %d reads in flight, want %d or more", got, many)
	}
	// If opening has read everything, the rows come from the page cache, except for a few evicted pages.
	if got := rows.Reads.MostInFlight; got < many && (rows.Bytes > opening.Bytes/2 || opening.Reads.MostInFlight < many) {
		t.Errorf("the rows had at most %d reads in flight, want %d or more", got, many)
	}
}

func (u readerCase) testMaxRequestsLimit(t *testing.T, folder string, want []uint32) {
	const bound = 4
	t.Setenv("SHARDFEED_MAX_REQUESTS", fmt.Sprint(bound))
	// Disable kernel read-ahead, which continues in each open file after a request returns, by setting it to less
	// than a page. The kernel then reads one page at a time, so use a short latency.
	opening, rows := u.countRequests(t, folder, want, 500*time.Microsecond, "-readahead=1")
	if got := max(opening.Metadata.MostInFlight, rows.Metadata.MostInFlight); got > bound {
		t.Errorf("%d stats and opens were in flight, want at most %d", got, bound)
	}
	// Allow extra reads, because the kernel splits a request around pages that are already cached.
	if got := max(opening.Reads.MostInFlight, rows.Reads.MostInFlight); got > 3*bound {
		t.Errorf("%d reads were in flight, want at most %d", got, 3*bound)
	}
}

// testIOErrors checks that an I/O error is reported with the file name, even if SkipBad is set. The error is injected
// into one of the last files, so that it occurs mid-epoch despite prefetching.
func (u readerCase) testIOErrors(t *testing.T, folder string) {
	info, err := os.Stat(filepath.Join(folder, u.data.lateFile))
	must(t, err)
	v := mount(t, folder, 0)
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.ESTALE} {
		v.injectFailure(t, failure{File: u.data.lateFile, Offset: info.Size() / 2, Errno: errno})
		for _, skipBad := range []int{0, 1 << 20} {
			j := u.data.newReadJob(t, v.dir)
			j.batches = 0
			j.config.Order = "sequential"
			j.config.SkipBad = skipBad
			sums, err := u.read(j, t)
			t.Logf("after %d batches: %v", len(sums), err)
			if err == nil || !strings.Contains(err.Error(), u.data.lateFile) {
				t.Errorf("%q with SkipBad %d: got %v, want an error that names %s", errno.Error(), skipBad, err, u.data.lateFile)
			}
			if u.name == "table" && !u.data.eager && len(sums) == 0 {
				t.Errorf("%q with SkipBad %d: no batch came before the error", errno.Error(), skipBad)
			}
		}
	}
}

func TestTokenFilesAreReadLazily(t *testing.T) {
	const files, size = 16, 16 << 20
	folder := t.TempDir()
	first := filepath.Join(folder, "00.bin")
	writeFile(t, first, randomBytes(0, size))
	for i := 1; i < files; i++ {
		must(t, os.Link(first, fmt.Sprintf("%s/%02d.bin", folder, i)))
	}
	v := mount(t, folder, 2*time.Millisecond)
	j := tokens.newReadJob(t, v.dir)
	j.batches = 1
	_, err := j.readAsTable(t)
	must(t, err)
	if got := v.readAndResetCounts(t).Bytes; got > size {
		t.Errorf("read %d bytes, which is more than one of the %d files", got, files)
	}
	var cached int64
	must(t, filepath.Walk(j.config.Cache, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			cached += info.Size()
		}
		return err
	}))
	if batchBytes := int64(j.config.BatchSize) * 2048; cached >= batchBytes {
		t.Errorf("the cache has %d bytes, which is enough for the batch's rows", cached)
	}
}
