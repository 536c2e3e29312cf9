// Resume shows that a killed run resumes exactly, on any number of ranks. It
// reads shards on 2 ranks and kills one of them. It resumes with 3 ranks, kills
// one, and resumes with 4. Then it compares the samples of every global step
// with those of an undisturbed run.
//
//	go run ./examples/resume
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
	"github.com/shardfeed/shardfeed/trainer/ranks/launch"
	"github.com/shardfeed/shardfeed/trainer/ranks/local"
	"github.com/shardfeed/shardfeed/trainer/ranks/rendezvous"
)

const (
	rows   = 10_007 // a prime: no number of ranks divides it
	global = 64
	epochs = 2
)

func main() {
	launch.Init()
	log.SetFlags(0)
	run := show
	if os.Getenv("RESUME_DIR") != "" {
		run = func() error { return rank(context.Background(), os.Getenv("RESUME_DIR"), os.Getenv("RESUME_KILL")) }
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

// show makes the runs and compares the samples that they read.
func show() error {
	temp, err := os.MkdirTemp("", "resume")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if err := write(filepath.Join(temp, "shards")); err != nil {
		return err
	}
	whole, killed := filepath.Join(temp, "whole"), filepath.Join(temp, "killed")
	runs := []struct {
		dir   string
		ranks int
		kill  string // rank:epoch:step
	}{{whole, 1, ""}, {killed, 2, "1:0:61"}, {killed, 3, "0:1:33"}, {killed, 4, ""}}
	for _, r := range runs {
		err := start(temp, r.dir, r.ranks, r.kill)
		switch {
		case r.kill == "" && err != nil:
			return err
		case r.kill == "":
			fmt.Printf("on %d: to the end\n", r.ranks)
		case err == nil:
			return fmt.Errorf("the simulated crash did not occur: the run on %d ranks finished "+
				"instead of being killed at %s (rank:epoch:step)", r.ranks, r.kill)
		default:
			who, at, _ := strings.Cut(r.kill, ":")
			fmt.Printf("on %d: rank %s killed with SIGKILL at epoch:step %s\n", r.ranks, who, at)
		}
	}
	want, _, err := visited(whole)
	if err != nil {
		return err
	}
	got, again, err := visited(killed)
	if err != nil {
		return err
	}
	for step, samples := range want {
		if !slices.Equal(got[step], samples) {
			return fmt.Errorf("epoch:step %s: the resumed run read samples %v, but the uninterrupted run read %v", step, got[step], samples)
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("the resumed run has %d steps, but the uninterrupted run has %d", len(got), len(want))
	}
	fmt.Printf("compared %d samples in %d global steps: all equal (%d steps were done again after a kill)\n", epochs*rows, len(want), again)
	return nil
}

// write writes the shards. Row i has the value i.
func write(dir string) error {
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 3000})
	if err != nil {
		return err
	}
	defer w.Abort()
	values := make([]int32, rows)
	for i := range values {
		values[i] = int32(i)
	}
	if err := w.Write(batch.Values("value", values)); err != nil {
		return err
	}
	return w.Close()
}

// start runs this program as ranks that resume at the cursor in dir.
func start(temp, dir string, ranks int, kill string) error {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	stderr := os.Stderr
	if kill != "" { // the survivors complain, as they should
		if stderr, err = os.Create(filepath.Join(temp, "stderr")); err != nil {
			return err
		}
		defer stderr.Close()
	}
	return launch.Run(context.Background(), launch.Config{
		Nproc: ranks, Args: []string{self}, Stderr: stderr,
		Env: append(os.Environ(), "RESUME_DIR="+dir, "RESUME_KILL="+kill),
	})
}

// rank reads the rest of the epochs and logs the samples. If kill names a step
// of this rank, it kills itself there. Rank 0 saves the cursor every 10 steps.
func rank(ctx context.Context, dir, kill string) error {
	world, err := rendezvous.FromEnv()
	if err != nil {
		return err
	}
	group, err := local.Join(ctx, world)
	if err != nil {
		return err
	}
	defer group.Close()
	data, err := pipeline.Open(ctx, filepath.Join(dir, "..", "shards"), pipeline.Config{GlobalBatch: global, Seed: 7, Rank: world.Rank, World: world.Size})
	if err != nil {
		return err
	}
	defer data.Close()
	at, saved := sampler.Cursor{}, filepath.Join(dir, "cursor.json")
	if text, err := os.ReadFile(saved); err == nil {
		if err := json.Unmarshal(text, &at); err != nil {
			return err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	log, err := os.OpenFile(filepath.Join(dir, fmt.Sprintf("rank-%d-of-%d.txt", world.Rank, world.Size)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}
	defer log.Close()
	for b, err := range data.From(ctx, at, epochs) {
		if err != nil {
			return err
		}
		if kill == fmt.Sprintf("%d:%d:%d", world.Rank, b.Epoch, b.Index) {
			self, err := os.FindProcess(os.Getpid())
			if err != nil {
				return err
			}
			return self.Kill()
		}
		line := fmt.Appendf(nil, "%d:%d", b.Epoch, b.Index)
		for _, v := range batch.View[int32](b.Column("value"))[:b.Rows()] {
			line = fmt.Appendf(line, " %d", v)
		}
		if _, err := log.Write(append(line, '\n')); err != nil {
			return err
		}
		if _, err := group.AllGather(ctx, nil); err != nil { // the step that trains: all ranks or none
			return err
		}
		if world.Rank == 0 && b.Index%10 == 9 {
			text, err := json.Marshal(data.Cursor(b.Step))
			if err != nil {
				return err
			}
			if err := replaceFile(saved, text); err != nil {
				return err
			}
		}
	}
	return nil
}

// visited returns the sorted samples of each global step. If several runs made
// a step, it takes the samples of the last run, which had the most ranks. again
// is the number of these steps.
func visited(dir string) (steps map[string][]int, again int, err error) {
	steps = map[string][]int{}
	for ranks := 4; ranks > 0; ranks-- {
		run := map[string][]int{}
		for rank := range ranks {
			name := filepath.Join(dir, fmt.Sprintf("rank-%d-of-%d.txt", rank, ranks))
			text, err := os.ReadFile(name)
			if errors.Is(err, fs.ErrNotExist) {
				continue
			}
			if err != nil {
				return nil, 0, err
			}
			for line := range bytes.Lines(text) {
				fields := strings.Fields(string(line))
				for _, f := range fields[1:] {
					sample, err := strconv.Atoi(f)
					if err != nil {
						return nil, 0, fmt.Errorf("%s: %w", name, err)
					}
					run[fields[0]] = append(run[fields[0]], sample)
				}
			}
		}
		for step, samples := range run {
			if steps[step] != nil {
				again++
				continue
			}
			slices.Sort(samples)
			steps[step] = samples
		}
	}
	return steps, again, nil
}

// replaceFile writes a file so that a kill or a power cut leaves either its old contents or the new ones.
func replaceFile(name string, contents []byte) error {
	file, err := os.Create(name + ".new")
	if err != nil {
		return err
	}
	_, err = file.Write(contents)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), name)
}
