//go:build linux

package main

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/array"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"
	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
)

// These tests use real FUSE clients, such as sshfs and rclone. They compare the results with reading the same files
// from local disk, and check the numbers of requests and bytes.

var (
	withS3FS    = flag.Bool("s3fs", false, "also test on s3fs")
	withGCSFuse = flag.Bool("gcsfuse", false, "also test on gcsfuse")
)

func mountWithClient(t *testing.T, client, folder string) testMount {
	t.Helper()
	if client == "s3fs" && !*withS3FS {
		t.Skip("it needs -s3fs, which .ci/run --nightly sets")
	}
	if isGCSFuse(client) && !*withGCSFuse {
		t.Skip("it needs -gcsfuse, which .ci/run --nightly sets")
	}
	if os.Getenv("CI") != "" {
		program, _, _ := strings.Cut(client, "-")
		_, err := exec.LookPath(program)
		must(t, err)
	}
	return mount(t, folder, time.Millisecond, "-client", client)
}

// A large dataset consists of three files, each larger than the read-ahead window of an object storage mount.
const (
	largeRows  = 3 << 10
	largeRow   = 8 << 10
	largeBytes = 3 * largeRows * largeRow
)

func newLargeDataset(suffix string, encode func(t *testing.T, to io.Writer, rows [][]byte)) dataset {
	return dataset{name: suffix, pattern: "*." + suffix, lateFile: "1." + suffix, write: func(t *testing.T, dir string) {
		for i := range 3 {
			var file bytes.Buffer
			encode(t, &file, slices.Collect(slices.Chunk(randomBytes(i, largeRows*largeRow), largeRow)))
			writeFile(t, fmt.Sprintf("%s/%d.%s", dir, i, suffix), file.Bytes())
		}
	}}
}

var (
	largeTokens = func() dataset {
		d := newLargeDataset("bin", func(_ *testing.T, to io.Writer, rows [][]byte) { to.Write(slices.Concat(rows...)) })
		d.options = tokens.options
		return d
	}()
	largeArrow = newLargeDataset("arrow", func(t *testing.T, to io.Writer, rows [][]byte) {
		schema := arrow.NewSchema([]arrow.Field{{Name: "x", Type: arrow.BinaryTypes.Binary}}, nil)
		builder := array.NewRecordBuilder(memory.DefaultAllocator, schema)
		w := ipc.NewWriter(to, ipc.WithSchema(schema))
		for some := range slices.Chunk(rows, 100) {
			builder.Field(0).(*array.BinaryBuilder).AppendValues(some, nil)
			must(t, w.Write(builder.NewRecord()))
		}
		must(t, w.Close())
	})
	largeTar = newLargeDataset("tar", func(t *testing.T, to io.Writer, rows [][]byte) {
		w := tar.NewWriter(to)
		for i, row := range rows {
			must(t, w.WriteHeader(&tar.Header{Name: fmt.Sprint(i, ".bin"), Size: largeRow}))
			w.Write(row)
		}
		must(t, w.Close())
	})
	largeParquet = newLargeDataset("parquet", func(t *testing.T, to io.Writer, rows [][]byte) {
		type halves struct{ A, B []byte }
		var all []halves
		for _, row := range rows {
			all = append(all, halves{row[:largeRow/2], row[largeRow/2:]})
		}
		must(t, parquet.Write(to, all, parquet.MaxRowsPerRowGroup(largeRows/8)))
	})
	largeShards = dataset{name: "shards", lateFile: "part-00000.arrow", write: func(t *testing.T, dir string) {
		w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 3 * largeRows, RowsPerBatch: 3 * largeRows})
		must(t, err)
		must(t, w.Write(batch.Values("x", randomBytes(0, largeBytes), largeRow)))
		must(t, w.Close())
	}}
	mappedData = []dataset{largeTokens, largeArrow, largeTar, largeShards}
)

// forEachDataset runs test as a subtest for each dataset, after writing that dataset to a temporary directory.
func forEachDataset(t *testing.T, datasets []dataset, test func(t *testing.T, d dataset, folder string)) {
	for _, d := range datasets {
		t.Run(d.name, func(t *testing.T) { test(t, d, d.writeToTempDir(t)) })
	}
}

// checkMatchesLocalDisk checks that reading a dataset through the mount returns the same batches as reading it
// directly from folder.
func checkMatchesLocalDisk(t *testing.T, read readFunc, j readJob, v testMount, folder string) {
	t.Helper()
	got, err := read(j, t)
	must(t, err)
	j.path = strings.Replace(j.path, v.dir, folder, 1)
	j.afterFirstBatch = nil
	j.afterOpen = func() {}
	want, err := read(j, t)
	must(t, err)
	if len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("the batches have the checksums %x, and %x on the local disk", got, want)
	}
}

func TestBucketMountDoesNotDownloadDataTwice(t *testing.T) {
	forEachDataset(t, append(mappedData, largeParquet), func(t *testing.T, d dataset, folder string) {
		for _, client := range []string{"rclone", "s3fs", "gcsfuse", "gcsfuse-gke"} {
			for _, u := range []readerCase{{name: "table", read: readJob.readAsTable}, {name: "stream", read: readJob.readAsStream}, {name: "index", read: readJob.indexAndRead}, {name: "convert", read: readJob.convertAndRead}} {
				t.Run(client+"-"+u.name, func(t *testing.T) {
					v := mountWithClient(t, client, folder)
					j := d.newReadJob(t, v.dir)
					j.batches = 40
					if u.name != "stream" {
						j.config.Order = "interleaved" // this order depends on the shard boundaries
					}
					var moved []int
					if u.name == "index" { // count the bytes for indexing and for reading separately
						j.afterIndex = func() { moved = append(moved, v.readAndResetCounts(t).Bytes) }
					}
					checkMatchesLocalDisk(t, u.read, j, v, folder)
					times := float64(slices.Max(append(moved, v.readAndResetCounts(t).Bytes))) / largeBytes
					t.Logf("fetched %.2f times", times)
					if times >= 2 {
						t.Errorf("the data was fetched %.1f times", times)
					}
				})
			}
		}
	})
}

func TestCheckpointsOnGCSFuse(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	writeFile(t, folder+"/file", []byte("a bucket needs an object"))
	saved := checkpoint.Checkpoint{Step: 7}
	for _, client := range []string{"gcsfuse", "gcsfuse-gke"} {
		t.Run(client, func(t *testing.T) {
			dir := mountWithClient(t, client, folder).dir + "/run"
			defer checkpoint.Unlock(dir)
			_, claimErr := checkpoint.Claim(dir)
			for call, err := range map[string]error{"Claim": claimErr, "Lock": checkpoint.Lock(dir), "Save": checkpoint.Save(dir, saved, 1)} {
				if err == nil || !strings.Contains(err.Error(), "--rename-dir-limit") || errors.Is(err, errors.ErrUnsupported) {
					t.Errorf("%s returned %v, want an error that names --rename-dir-limit", call, err)
				}
			}
		})
	}
	t.Run("gcsfuse-renames", func(t *testing.T) {
		dir := mountWithClient(t, "gcsfuse-renames", folder).dir + "/run"
		must(t, checkpoint.Lock(dir))
		defer checkpoint.Unlock(dir)
		must(t, checkpoint.Save(dir, saved, 1))
		loaded, err := checkpoint.Load(dir, checkpoint.Latest, nil)
		must(t, err)
		if loaded.Step != saved.Step {
			t.Errorf("loaded step %d, want %d", loaded.Step, saved.Step)
		}
	})
}

func TestWarnsWhenMappingLargeFilesOnBlobfuse(t *testing.T) {
	forEachDataset(t, []dataset{largeTokens, largeArrow, largeTar, tokens}, func(t *testing.T, d dataset, folder string) {
		for _, program := range []string{"blobfuse2", "s3fs"} {
			j := d.newReadJob(t, mount(t, folder, 0, "-name", program).dir)
			var warnings atomic.Int32
			j.config.Warn = func(message string) {
				if strings.Contains(message, "blobfuse2") && strings.Contains(message, "az://") {
					warnings.Add(1)
				}
			}
			_, err := j.readAsTable(t)
			must(t, err)
			var want int32
			if program == "blobfuse2" && d.name != tokens.name { // the tokens dataset is too small for a warning
				want = 1
			}
			if got := warnings.Load(); got != want {
				t.Errorf("%s: %d warnings about blobfuse2, want %d", program, got, want)
			}
		}
	})
}

func TestDatasetLargerThanCacheIsReadInPlace(t *testing.T) {
	forEachDataset(t, []dataset{largeTokens, largeShards}, func(t *testing.T, d dataset, folder string) {
		v := mountWithClient(t, "rclone", folder)
		j := d.newReadJob(t, v.dir)
		j.config.BatchSize = 2
		j.config.CacheSize = largeBytes / 2
		checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
		if copies, _ := filepath.Glob(j.config.Cache + "/*/*/shards"); copies != nil {
			t.Errorf("the cache has %v", copies)
		}
	})
}

func TestReopenDoesNotReadDataFiles(t *testing.T) {
	forEachDataset(t, append(mappedData, largeParquet), func(t *testing.T, d dataset, folder string) {
		v := mountWithClient(t, "sshfs", folder)
		j := d.newReadJob(t, v.dir)
		_, err := j.readAsTable(t)
		must(t, err)
		v.injectFailure(t, failure{Remount: true})
		v.readAndResetCounts(t)
		j.afterOpen = func() {
			if c := v.readAndResetCounts(t); c.Reads.Total > 0 && (d.name != "shards" || c.Bytes > 4096) { // allow for reading index.json
				t.Errorf("opening made %d reads", c.Reads.Total)
			}
		}
		checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
	})
}

func TestReopenDetectsChangedFile(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	writeFile(t, folder+"/a.bin", randomBytes(0, 1<<20))
	v := mountWithClient(t, "sshfs", folder)
	j := dataset{pattern: "a.bin"}.newReadJob(t, v.dir)
	for i, want := range []batch.Type{batch.Uint16, batch.Int32} {
		index := append([]byte("MMIDIDX\x00\x00\x01"), make([]byte, 24)...)
		index[17], index[18] = []byte{8, 4}[i], 1 // the type code, and one sequence that fills the file
		index = append(binary.LittleEndian.AppendUint32(index, uint32(1<<20/want.Size())), make([]byte, 8)...)
		writeFile(t, folder+"/a.idx", index)
		must(t, os.Chtimes(folder+"/a.idx", time.Time{}, time.Unix(1e9+int64(i), 0)))
		v.injectFailure(t, failure{Remount: true})
		p, err := pipeline.Open(t.Context(), j.path, j.config)
		must(t, err)
		if got := p.Columns()[0].Type; got != want {
			t.Errorf("the tokens have the type %v, and %v by their index", got, want)
		}
		must(t, p.Close())
	}
}

// On an rclone mount with --no-modtime, stat cannot detect that a file was replaced by another of the same size.
// shardfeed must still read the new contents.
func TestReplacedFileOnMountWithoutModTimes(t *testing.T) {
	for name, content := range map[string]func(version int) []byte{
		"a.bin":   func(version int) []byte { return randomBytes(version, 1<<20) },
		"a.arrow": func(version int) []byte { return makeArrowStream(t, 64+64*version, 128-64*version) },
		"a.csv":   func(version int) []byte { return fmt.Appendf(nil, "n\n%d\n7\n", version) },
	} {
		t.Run(name, func(t *testing.T) {
			folder := filepath.Join(t.TempDir(), "data")
			d := dataset{pattern: "train/" + name}
			if name == "a.bin" {
				d.options = tokens.options
			}
			writeFile(t, folder+"/train/"+name, content(0))
			v := mountWithClient(t, "rclone-no-modtime", folder)
			j := d.newReadJob(t, v.dir)
			checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
			writeFile(t, folder+"/train/"+name, content(1))
			v.injectFailure(t, failure{Remount: true})
			checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
		})
	}
}

func TestCachedHeadersRespectCacheSizeLimit(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	for i := range 20 {
		writeFile(t, fmt.Sprintf("%s/%02d.arrow", folder, i), makeArrowStream(t, 64, 128))
		must(t, os.Chtimes(fmt.Sprintf("%s/%02d.arrow", folder, i), time.Time{}, time.Unix(1e9, 0)))
	}
	v := mountWithClient(t, "sshfs", folder)
	for size, areKept := range map[int64]bool{1 << 20: true, 1 << 10: false} {
		options := shards.Options{Cache: t.TempDir(), CacheSize: size}
		table, err := shards.Open(v.dir, options)
		must(t, err)
		must(t, table.Close())
		if headers, _ := filepath.Glob(options.Cache + "/*/*.head"); len(headers) > 0 != areKept {
			t.Errorf("a cache of %d bytes has %d headers", size, len(headers))
		}
	}
}

// On a mount without modification times, the cached packing plan must not be reused after a file is replaced by one
// with the same size but different row lengths.
func TestPackingIsRecomputedOnMountWithoutModTimes(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	upload := func(lengths ...int) {
		schema := arrow.NewSchema([]arrow.Field{{Name: "ids", Type: arrow.ListOf(arrow.PrimitiveTypes.Int32)}}, nil)
		builder := array.NewRecordBuilder(memory.DefaultAllocator, schema)
		lists := builder.Field(0).(*array.ListBuilder)
		for row, length := range lengths {
			lists.Append(true)
			lists.ValueBuilder().(*array.Int32Builder).AppendValues(slices.Repeat([]int32{int32(row + 1)}, length), nil)
		}
		var file bytes.Buffer
		w := ipc.NewWriter(&file, ipc.WithSchema(schema))
		must(t, errors.Join(w.Write(builder.NewRecord()), w.Close()))
		writeFile(t, folder+"/train/a.arrow", file.Bytes())
	}
	packedRows := func(path, cache string) int {
		config := pipeline.Config{BatchSize: 1}
		config.Cache, config.Warn = cache, func(string) {}
		p, err := pipeline.Files(path, config.Options).Pack(pipeline.Packing{Length: 8}).Open(t.Context(), config)
		must(t, err)
		defer p.Close()
		return p.Len()
	}
	upload(4, 4, 4, 4, 4, 4)
	v, cache := mountWithClient(t, "rclone-no-modtime", folder), t.TempDir()
	before := packedRows(v.dir+"/train/a.arrow", cache)
	upload(5, 5, 5, 5, 2, 2)
	v.injectFailure(t, failure{Remount: true})
	got, want := packedRows(v.dir+"/train/a.arrow", cache), packedRows(folder+"/train/a.arrow", t.TempDir())
	if got != want || got == before {
		t.Errorf("there are %d packed rows after the upload, %d on the local disk, and %d before it", got, want, before)
	}
}

func TestReadingSurvivesReconnectAndRemount(t *testing.T) {
	forEachDataset(t, append(mappedData, imageFiles), func(t *testing.T, d dataset, folder string) {
		for name, event := range map[string]failure{"reconnect": {Reconnect: true}, "remount": {Remount: true}} {
			t.Run(name, func(t *testing.T) {
				v := mountWithClient(t, "sshfs", folder)
				j := d.newReadJob(t, v.dir)
				j.onDemand = true // so that no read is in flight while the mount is down
				j.afterFirstBatch = func() { v.injectFailure(t, event) }
				checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
			})
		}
	})
}

func TestStreamSurvivesReconnect(t *testing.T) {
	folder := largeTokens.writeToTempDir(t)
	v := mountWithClient(t, "sshfs", folder)
	j := largeTokens.newReadJob(t, v.dir)
	j.batches = 0
	j.afterFirstBatch = func() { v.injectFailure(t, failure{Reconnect: true}) }
	checkMatchesLocalDisk(t, readJob.readAsStream, j, v, folder)
}

func TestReadFailsIfFileChangesDuringRemount(t *testing.T) {
	forEachDataset(t, mappedData, func(t *testing.T, d dataset, folder string) {
		v := mountWithClient(t, "sshfs", folder)
		j := d.newReadJob(t, v.dir)
		j.onDemand = true
		j.afterFirstBatch = func() {
			must(t, os.Chtimes(filepath.Join(folder, d.lateFile), time.Time{}, time.Unix(1e9, 0)))
			v.injectFailure(t, failure{Remount: true})
		}
		if _, err := j.readAsTable(t); err == nil || !strings.Contains(err.Error(), d.lateFile) || strings.Contains(err.Error(), "renam") {
			t.Errorf("got %v, want an error that names %s, and advises no renaming", err, d.lateFile)
		}
	})
}

// sparseTokens is a sparse 1 GiB token file, large enough that randomly sampled rows are rarely adjacent.
var sparseTokens = dataset{pattern: "*.bin", options: tokens.options, write: func(t *testing.T, dir string) {
	writeFile(t, dir+"/0.bin", randomBytes(0, 4096))
	must(t, os.Truncate(dir+"/0.bin", 1<<30))
}}

// measureRowReads reads 8 batches of 64 rows from the mount in the given order, and returns statistics about the
// resulting read requests.
func measureRowReads(t *testing.T, v testMount, order string) requests {
	j := sparseTokens.newReadJob(t, v.dir)
	j.batches = 8
	j.config.Order = order
	j.onDemand = true
	j.afterOpen = func() { v.readAndResetCounts(t) }
	_, err := j.readAsTable(t)
	must(t, err)
	return v.readAndResetCounts(t).Reads
}

func TestOneReadRequestPerRowOnSSHFS(t *testing.T) {
	if got := measureRowReads(t, mountWithClient(t, "sshfs", sparseTokens.writeToTempDir(t)), "shuffled").Total; got > 512*11/10 {
		t.Errorf("512 rows took %d reads", got)
	}
}

func TestReadConcurrencyWithDefaultFUSEQueueDepth(t *testing.T) {
	v := mount(t, sparseTokens.writeToTempDir(t), 50*time.Millisecond, "-queue=12")
	if got := measureRowReads(t, v, "sequential").Total; got > 32 {
		t.Errorf("reading 1 MiB sequentially took %d requests, want at most 32", got)
	}
	if got := measureRowReads(t, v, "shuffled").MostInFlight; got < 2*12 {
		t.Errorf("shuffled rows had at most %d reads in flight", got)
	}
}

// makeArrowStream returns an Arrow IPC stream that contains the integers 0, 1, 2, ..., split into record batches of
// the given sizes.
func makeArrowStream(t *testing.T, sizes ...int) []byte {
	var file bytes.Buffer
	schema := arrow.NewSchema([]arrow.Field{{Name: "x", Type: arrow.PrimitiveTypes.Int64}}, nil)
	builder := array.NewRecordBuilder(memory.DefaultAllocator, schema)
	w := ipc.NewWriter(&file, ipc.WithSchema(schema))
	var number int64
	for _, size := range sizes {
		for range size {
			builder.Field(0).(*array.Int64Builder).Append(number)
			number++
		}
		must(t, w.Write(builder.NewRecord()))
	}
	must(t, w.Close())
	return file.Bytes()
}

// The cache distinguishes two Arrow files that have the same size and modification time. If a file is replaced
// without changing either attribute, reading fails with an error that suggests running touch.
func TestArrowFilesWithSameSizeAndModTime(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "data")
	write := func(name string, sizes ...int) {
		writeFile(t, folder+name, makeArrowStream(t, sizes...))
		must(t, os.Chtimes(folder+name, time.Time{}, time.Unix(1e9, 0)))
	}
	write("/a.arrow", 64, 128)
	write("/b.arrow", 128, 64)
	v := mountWithClient(t, "sshfs", folder)
	j := dataset{pattern: "*.arrow"}.newReadJob(t, v.dir)
	checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
	checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
	write("/a.arrow", 128, 64)
	v.injectFailure(t, failure{Remount: true})
	if _, err := j.readAsTable(t); err == nil || !strings.Contains(err.Error(), "a.arrow") || !strings.Contains(err.Error(), "run touch on the file") {
		t.Errorf("after replacing a.arrow without changing its modification time: got error %v, want advice to run touch", err)
	}
}

// A file that is rewritten immediately after being read is detected as changed, even though sshfs reports
// modification times only in whole seconds.
func TestRewriteWithinOneSecondIsDetected(t *testing.T) {
	folder := t.TempDir()
	v := mountWithClient(t, "sshfs", folder)
	j := dataset{pattern: "a.arrow"}.newReadJob(t, v.dir)
	for _, first := range []int{64, 128, 64} {
		writeFile(t, folder+"/a.arrow", makeArrowStream(t, first, 192-first))
		v.injectFailure(t, failure{Remount: true})
		checkMatchesLocalDisk(t, readJob.readAsTable, j, v, folder)
	}
}
