package disksweep

import (
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/testsupport/faildisk"
)

// workload is a command whose file operations are made to fail, with its input and the way to judge its result.
type workload struct {
	name    string
	files   files
	before  []step
	command string
	after   []string // commands that run without a fault; the output of the last one is the result

	outputFiles string // patterns of the files that are the result, instead of the standard output
	expect      string // a text in the result or the messages, which shows that the workload does what its name says
	fails       bool   // whether the command fails even without a fault

	writes     bool   // whether the result is stored, and must survive a power cut
	testsCache bool   // whether the cache's operations fail too; they are much the same in all workloads
	datasetDir string // set if the command also looks at files outside the dataset's directory
	stride     int    // the long tests try one operation in so many; at least 7
	isSlow     bool   // whether even the nightly tests try only a sample
	skipsSyncs bool   // whether the long tests treat syncs like other operations, instead of trying each
}

// step is a command that prepares a workload. It is killed before killedAt, unless that is the zero Op.
type step struct {
	command  string
	killedAt faildisk.Op
}

const inspect = "shardfeed inspect --digest --json "

var (
	twoCSVs  = files{"a.csv": "id,text\n" + numberedLines("%d,%s", 0, 6), "b.csv": "id,text\n" + numberedLines("%d,%s", 6, 12)}
	twoJSONs = files{"a.jsonl": numberedLines(`{"id":%d,"text":%q}`, 0, 4), "b.jsonl": numberedLines(`{"id":%d,"text":%q}`, 4, 8)}
	photos   = files{"cat/1.png": pngFile(1), "dog/2.png": pngFile(2)}
)

func workloads(t *testing.T) []workload {
	return slices.Concat(formatWorkloads(t), layoutWorkloads(t), tableLogWorkloads(), outputWorkloads())
}

// reading returns a workload that reads all rows. arguments starts with the dataset's path.
func reading(name string, input files, arguments, expect string) workload {
	return workload{name: name, files: input, command: inspect + arguments, expect: expect}
}

// formatWorkloads reads each format from the directory data. TestEveryFormatHasAWorkload checks that none is missing.
func formatWorkloads(t *testing.T) []workload {
	const hasRows = `"sha256"`
	wave := "RIFF\x24\x00\x00\x00WAVEfmt "
	return []workload{
		reading("parquet", files{"y=1/a.parquet": parquetFile(1), "y=2/a.parquet": parquetFile(2)}, "data", `"rows":2,`),
		reading("arrow", fixtures(t, "polars.arrow"), "data", hasRows),
		reading("npy", fixtures(t, "npy/x_*.npy"), "data", hasRows),
		reading("npz", fixtures(t, "arrays.npz"), "data", hasRows),
		reading("idx", fixtures(t, "idx/*"), "data", "label"),
		reading("mds", fixtures(t, "mds/plain/*"), "data", hasRows),
		reading("tfrecord", fixtures(t, "tfrecord/*"), "data", hasRows),
		reading("webdataset", files{"0.tar": tarFile("1", "2"), "1.tar": tarFile("3")}, "data --skip-bad 5", `"rows":3,`),
		reading("images", photos, "data --skip-bad 5", `"rows":2,`),
		reading("audio", files{"a.wav": wave, "b.wav": wave + "b"}, "data", `"rows":2,`),
		reading("video", files{"a.mp4": "\x00\x00\x00\x18ftypmp42\x00\x00\x00\x00"}, "data", `"rows":1,`),
		reading("zip", files{"a.zip": zipFile(photos)}, "data", `"rows":2,`),
		reading("csv_utf16", files{"a.csv": utf16File("id,text\n" + numberedLines("%d,%s", 0, 1000))}, "data --skip-bad 5", `"rows":1000,`),
		reading("csv_parts", files{"part-00000": "1,a\n2,b\n", "part-00001": "3,c\n"}, "data", `"rows":3,`),
		reading("jsonl_gzip", files{"a.jsonl.gz": gzipFile(numberedLines(`{"id":%d,"text":%q}`, 0, 3000))}, "data --skip-bad 5", `"rows":3000,`),
		reading("json", files{"a.json": `{"data":[{"id":1},{"id":2}]}`}, "data", `"rows":2,`),
		reading("tokens", fixtures(t, "tokens/megatron.*"), "data --tokens 4 --documents", hasRows),
		reading("text", files{"a.txt": numberedLines("%d%s", 0, 3000), "b.txt": "one\n"}, "data --skip-bad 5", `"rows":3001,`),
	}
}

func TestEveryFormatHasAWorkload(t *testing.T) {
	var found []string
	for _, w := range formatWorkloads(t) {
		m := &machine{workload: w, t: t, root: t.TempDir()}
		m.writeInput()
		dataset, err := discover.Find(t.Context(), m.root+"/data", discover.Options{Unread: func(string) {}})
		if err != nil {
			t.Fatalf("%s: %v", w.name, err)
		}
		if dataset.Format == nil { // local Arrow files need no decoder
			found = append(found, "arrow")
		} else {
			found = append(found, dataset.Format.Name)
		}
	}
	for _, f := range slices.Concat(all.Formats(), all.Fallbacks()) {
		if !slices.Contains(found, f.Name) {
			t.Errorf("no workload reads the format %s; add one to formatWorkloads", f.Name)
		}
	}
}

// layoutWorkloads reads datasets whose rows or warnings depend on further files.
func layoutWorkloads(t *testing.T) []workload {
	splits := files{"train/ant/1.png": pngFile(1), "train/cat/2.png": pngFile(2), "val/cat/3.png": pngFile(3)}
	colors := files{"train/a.csv": "color\nblue\nred\n", "test/a.csv": "color\nred\n"}
	card := "---\nconfigs:\n- config_name: default\n  data_files:\n  - split: train\n    path: a.csv\n  - split: test\n    path: b.csv\n---\n"
	arrow := fixtures(t, "../../testdata/valid/floats.arrow")["floats.arrow"]
	oneImage := files{"1.png": pngFile(1)}
	convert := []step{{command: "shardfeed convert data --out out/table --rows 6"}}

	beside := func(w workload, dir string) workload { w.datasetDir = dir; return w }
	cached := reading("cache", twoCSVs, "data", `"rows":12,`)
	cached.testsCache, cached.stride = true, 11
	warm := reading("warm_cache", files{"a.csv": "id,id2\n1,2\n\n3,4\n"}, "data --csv skip_blank_lines=false", "blank lines")
	warm.testsCache, warm.before = true, []step{{command: warm.command}}
	return []workload{
		cached, warm,
		reading("splits", splits, "data --split validation", `["ant","cat"]`),
		beside(reading("split_directory", splits, "data/val", `["ant","cat"]`), "data/val"),
		beside(reading("training_categories", colors, "data/test --types color=category", `["blue","red"]`), "data/test"),
		reading("metadata", merge(oneImage, files{"metadata.csv": "file_name,y\n1.png,7\n"}), "data --skip-bad 5", `"name":"y"`),
		reading("captions", merge(oneImage, files{"1.txt": "one"}), "data --skip-bad 5", `"name":"text"`),
		reading("card", merge(twoCSVs, files{"README.md": card}), "data --split train", `"rows":6,`),
		reading("dataset_cache", files{"toy-train.arrow": arrow, "cache-0123456789.arrow": arrow, "dataset_info.json": "{}"}, "data", `"rows":11,`),
		refused(reading("unfinished_results", files{"rank-0.jsonl": `{"id":1}` + "\n", ".unfinished": "Run 1\n"}, "data", "unfinished")),
		reading("energon", files{"0.tar": tarFile("1"), "1.tar": tarFile("2"), ".nv-meta/split.yaml": "split_parts: {train: [0.tar, 1.tar]}\n"}, "data", `"rows":`),
		reading("hidden_directory", merge(twoJSONs, files{"_old/c.jsonl": `{"id":9}`}), "data", "not read"),
		{name: "shards", files: twoCSVs, before: convert, command: inspect + "out/table", expect: `"rows":12,`},
		{name: "verify", files: twoCSVs, before: convert, command: "shardfeed verify out/table", expect: "12 rows"},
		{name: "verify_files", files: twoCSVs, command: "shardfeed verify data", expect: "12 rows"},
		{name: "by_index", files: twoJSONs, before: []step{{command: "shardfeed index data --out out/data.index"}},
			command: inspect + "out/data.index", expect: `"rows":8,`},
	}
}

// refused returns w as a workload that fails even without a fault.
func refused(w workload) workload {
	w.fails = true
	return w
}

// tableLogWorkloads reads tables whose log says that a file is outdated.
func tableLogWorkloads() []workload {
	const oneRow, refusal = `"rows":1,`, "may return wrong rows"
	const job1, job2 = "part-00000-tid-1-a-0-1-c000.parquet", "part-00000-tid-2-a-0-1-c000.parquet"
	databricks := files{job1: parquetFile(1), job2: parquetFile(2), "_started_1": "", "_started_2": "", "_committed_1": `{"added":["` + job1 + `"]}`}
	spark := files{"a.parquet": parquetFile(1), "b.parquet": parquetFile(2), "_spark_metadata/0": "v1\n" + `{"path":"file:///a.parquet","action":"add"}`}
	hudi := files{"g_0-1-1_1.parquet": parquetFile(1), "g_0-1-1_2.parquet": parquetFile(2), ".hoodie/1.commit": "{}", ".hoodie/2.commit": "{}"}
	iceberg := files{"data/00000000-0000-0000-0000-000000000000.parquet": parquetFile(1),
		"metadata/v1.metadata.json": `{"current-snapshot-id":1,"snapshots":[{"snapshot-id":1,"summary":{"total-data-files":"2"}}]}`}
	tables := []workload{
		reading("delta", deltaTable(""), "data", oneRow),
		reading("delta_pattern", deltaTable(""), "data/*.parquet", oneRow),
		reading("delta_partition", deltaTable("y=1/"), "data/y=1/*.parquet", oneRow),
		refused(reading("hudi", hudi, "data", refusal)),
		refused(reading("iceberg_pattern", iceberg, "data/data/*.parquet", refusal)),
		reading("spark", spark, "data", oneRow),
		reading("databricks", databricks, "data/*.parquet", oneRow),
	}
	tables[2].datasetDir, tables[4].datasetDir = "data/y=1", "data/data"
	return tables
}

// outputWorkloads runs everything that stores a result.
func outputWorkloads() []workload {
	const convert, index = "shardfeed convert data --out out/table --rows 6", "shardfeed index data --out out/data.index"
	const table, readIndex = "out/table/[^.]* out/table/*/[^.]*", inspect + "out/data.index"
	const train = "shardfeed train --data data --nproc 1 --epochs 2 --global-batch 2 --checkpoint out/run --keep 1 --resume --samples-log out/log --json"
	const write = "python import shardfeed; shardfeed.write('out/table', 'data', transform=lambda row: row, rows_per_shard=4, num_workers=0, resume=True)"
	images := files{"train/a/0.png": pngFile(0), "train/a/1.png": pngFile(1), "train/b/0.png": pngFile(100), "train/b/1.png": pngFile(101),
		"test/a/0.png": pngFile(2), "test/b/0.png": pngFile(102)}
	firstPart := step{command: convert + " --part 0/2"}
	killedPart := step{convert + " --part 1/2", faildisk.Op{Name: "rename", Path: "out/.table.parts/1/0/table/part-00000.arrow", Nth: 1}}
	killedResults := step{"job results", faildisk.Op{Name: "fsync", Path: "out/results/rank-0.jsonl", Nth: 2}}
	outputs := []workload{
		{name: "writer", command: "job writer", outputFiles: "out/new/table/*", expect: "part-00001.arrow"},
		{name: "join", before: []step{{command: "job join"}}, command: "job join", outputFiles: "out/joined/table/*", expect: "part-00003.arrow"},
		{name: "convert", files: twoCSVs, command: convert, outputFiles: table, expect: "part-00001.arrow"},
		{name: "convert_splits", files: twoCSVs, command: convert + " --split test=0.3 --shuffle", outputFiles: table, expect: "test/", stride: 23},
		{name: "convert_first_part", files: twoCSVs, command: firstPart.command, after: []string{killedPart.command}, outputFiles: table,
			expect: "part-00001.arrow"},
		{name: "convert_last_part", files: twoCSVs, before: []step{firstPart}, command: killedPart.command, outputFiles: table,
			expect: "part-00001.arrow", stride: 23},
		{name: "convert_resumed", files: twoCSVs, before: []step{firstPart, killedPart}, command: killedPart.command, outputFiles: table,
			expect: "part-00001.arrow", stride: 23},
		{name: "index", files: twoJSONs, command: index, after: []string{readIndex}, expect: `"rows":8,`},
		{name: "index_first_part", files: twoJSONs, command: index + " --part 0/2", after: []string{index + " --part 1/2", readIndex}, expect: `"rows":8,`},
		{name: "index_last_part", files: twoJSONs, before: []step{{command: index + " --part 0/2"}}, command: index + " --part 1/2",
			after: []string{readIndex}, expect: `"rows":8,`},
		{name: "results", files: twoCSVs, command: "job results", outputFiles: "out/results/rank-* out/results/.unfinished", expect: "rank-0.jsonl"},
		{name: "results_resumed", files: twoCSVs, before: []step{killedResults}, command: "job results",
			outputFiles: "out/results/rank-* out/results/.unfinished", expect: "rank-0.jsonl", stride: 23},
		{name: "checkpoints", command: "job save", after: []string{"job load"}, expect: `best is "step-2`},
		{name: "train", files: images, command: train, outputFiles: "out/run/latest out/run/step-4/model.safetensors out/log/rank-0.txt",
			expect: "step-4", stride: 41, skipsSyncs: true},
		{name: "python_write", files: twoCSVs, command: write, outputFiles: table, expect: "part-00002.arrow", stride: 164,
			isSlow: true, skipsSyncs: true},
	}
	for i := range outputs {
		outputs[i].writes, outputs[i].stride = true, max(11, outputs[i].stride)
	}
	return outputs
}
