// Mixture mixes and packs two datasets, kills a run on 2 ranks, resumes it on 3, and compares
// every token with a run that wasn't killed. Each rank is a process.
//
//	go run ./examples/mixture
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/sampler"
	"github.com/shardfeed/shardfeed/shards"
)

// job tells a rank what to read.
type job struct {
	Dir         string
	Rank, World int
	From        sampler.Cursor
}

// step is what a rank has read, and the position after it.
type step struct {
	Tokens []int64
	Cursor sampler.Cursor
}

// rank is the training loop. It prints its steps.
func rank(ctx context.Context, j job) error {
	packed := func(name string) pipeline.Dataset {
		return pipeline.Files(filepath.Join(j.Dir, name), shards.Options{}).Pack(pipeline.Packing{Length: 512})
	}
	mixed := pipeline.Mix([]pipeline.Dataset{packed("web"), packed("code")}, []float64{0.7, 0.3}, 600)
	data, err := mixed.Open(ctx, pipeline.Config{GlobalBatch: 12, Rank: j.Rank, World: j.World, Order: "streaming:auto"})
	if err != nil {
		return err
	}
	defer data.Close()
	for b, err := range data.From(ctx, j.From, 2) {
		if err == nil {
			err = json.NewEncoder(os.Stdout).Encode(step{batch.View[int64](b.Column("input_ids")), data.Cursor(b.Step)})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// run starts the ranks, and kills them after some steps. It returns all
// their tokens, and the last position.
func run(j job, steps int) (all step, err error) {
	var ranks []*json.Decoder
	for j.Rank = range j.World {
		text, _ := json.Marshal(j)
		cmd := exec.Command(os.Args[0])
		cmd.Env, cmd.Stderr = append(os.Environ(), "MIXTURE_JOB="+string(text), "SHARDFEED_CACHE="+filepath.Join(j.Dir, "cache")), os.Stderr
		out, err := cmd.StdoutPipe()
		if err = errors.Join(err, cmd.Start()); err != nil {
			return all, err
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		ranks = append(ranks, json.NewDecoder(out))
	}
	for i := range steps * j.World {
		var s step
		if err := ranks[i%j.World].Decode(&s); err == io.EOF {
			return all, errors.New("a rank exited unexpectedly")
		} else if err != nil {
			return all, err
		}
		all = step{append(all.Tokens, s.Tokens...), s.Cursor}
	}
	return all, nil
}

// write writes n documents of random tokens.
func write(dir string, n int) error {
	random, documents := rand.New(rand.NewPCG(uint64(n), 0)), make([][]uint16, n)
	for i := range documents {
		for range 1 + int(200*random.ExpFloat64()) {
			documents[i] = append(documents[i], uint16(1+random.IntN(50_000)))
		}
	}
	w, err := shards.Create(dir, shards.WriterConfig{RowsPerShard: 200})
	if err != nil {
		return err
	}
	return errors.Join(w.Write(batch.Ragged("input_ids", documents)), w.Close())
}

func compare() error {
	dir, err := os.MkdirTemp("", "mixture")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := errors.Join(write(filepath.Join(dir, "web"), 2000), write(filepath.Join(dir, "code"), 300)); err != nil {
		return err
	}
	whole, err1 := run(job{Dir: dir, World: 1}, 100)
	killed, err2 := run(job{Dir: dir, World: 2}, 17)
	resumed, err3 := run(job{Dir: dir, World: 3, From: killed.Cursor}, 83)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	if !slices.Equal(slices.Concat(killed.Tokens, resumed.Tokens), whole.Tokens) {
		return errors.New("the tokens of the resumed run do not match those of the uninterrupted run")
	}
	fmt.Printf("killed 2 ranks after step %d, resumed on 3: all %d tokens are the same\n", killed.Cursor.Step, len(whole.Tokens))
	return nil
}

func main() {
	var j job
	var err error
	if json.Unmarshal([]byte(os.Getenv("MIXTURE_JOB")), &j) == nil {
		err = rank(context.Background(), j)
	} else {
		err = compare()
	}
	if err != nil {
		log.Fatal(err)
	}
}
