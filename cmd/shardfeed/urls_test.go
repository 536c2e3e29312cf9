//go:build !race

package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	benchsuite "github.com/shardfeed/shardfeed/cmd/shardfeed/internal/bench/suite"
	"github.com/shardfeed/shardfeed/pipeline/convert"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/checkpoint"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
)

func TestUnsupportedOutputURLIsRejected(t *testing.T) {
	data := filepath.Join(t.TempDir(), "a.csv")
	if err := os.WriteFile(data, []byte("n\n1\n2\n"), 0o666); err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	const url, want = "hdfs://me:secret@host/x", "cannot write to URL hdfs://host/x; specify a local path"

	for _, line := range []string{
		"convert DATA --out", "index DATA --out", "inspect DATA --png", "launch --log-dir", "write",
		"train --checkpoint", "train --samples-log", "train --out", "train --cache", "train --log-dir",
		"bench --dir", "bench --plot", "bench --results", "SHARDFEED_CACHE inspect DATA", "SHARDFEED_CHECKPOINT train",
	} {
		args := strings.Fields(line)
		var env []string
		if strings.HasPrefix(line, "SHARDFEED_") {
			env, args = []string{args[0] + "=" + url}, args[1:]
		} else {
			args = append(args, url)
		}
		if len(args) > 1 && args[1] == "DATA" {
			args[1] = data
		}
		_, stderr, status := runShardfeed(t, env, args...)
		if status == 0 || !strings.Contains(stderr, want) || strings.Contains(stderr, "secret") {
			t.Errorf("%s: status %d: %s", line, status, stderr)
		}
	}

	for _, name := range []string{url, filepath.Clean(url)} {
		second := func(_ any, err error) error { return err }
		for function, err := range map[string]error{
			"Create":     second(shards.Create(name, shards.WriterConfig{})),
			"Join":       shards.Join(name, "table"),
			"WriteIndex": second(shards.WriteIndex(data, name, shards.IndexOptions{})),
			"Open":       second(shards.Open(data, shards.Options{Cache: name})),
			"convert":    second(convert.Write(t.Context(), nil, name, convert.Options{})),
			"Lock":       checkpoint.Lock(name),
			"Save":       checkpoint.Save(name, checkpoint.Checkpoint{}, 0),
			"SetMetric":  checkpoint.SetMetric(name, 0, 0, 0),
			"launch":     launch.Run(t.Context(), launch.Config{Nproc: 1, Args: []string{"true"}, LogDir: name}),
			"bench":      benchsuite.Config{Dir: name}.Validate(),
		} {
			if function == "launch" && runtime.GOOS == "windows" { // which has no launcher
				continue
			}
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s(%s): got error %v, want %q", function, name, err, want)
			}
		}
	}
	if left, _ := os.ReadDir("."); len(left) > 0 {
		t.Errorf("files were created in the working directory: %v", left)
	}
}
