// Stream filters, tokenizes, packs and mixes raw text while it reads it. It kills a run on 2 ranks,
// resumes it on 3, and compares every token with a run that wasn't killed. Each rank is a process.
//
//	go -C examples/stream run . [WEB CODE]
//
// WEB and CODE are files with a column "text". Without them, it makes a small corpus.
// It is a module of its own, since shardfeed doesn't depend on a tokenizer.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"
)

const (
	jobVariable = "STREAM_JOB" // makes the process a rank
	killAt      = 27
)

func main() {
	var j job
	var err error
	if json.Unmarshal([]byte(os.Getenv(jobVariable)), &j) == nil {
		err = train(context.Background(), j)
	} else {
		err = compare(os.Args[1:])
	}
	if err != nil {
		log.Fatal(err)
	}
}

// compare does the three runs.
func compare(paths []string) error {
	temp, err := os.MkdirTemp("", "stream")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	if len(paths) == 0 {
		paths = []string{filepath.Join(temp, "web"), filepath.Join(temp, "code")}
		web := writeCorpus(paths[0], 24, "the river carries small boats past a quiet town, and nobody knows why.")
		code := writeCorpus(paths[1], 12, "for i := range rows { total += len(rows[i]) } return nil")
		if err := errors.Join(web, code); err != nil {
			return err
		}
	}
	if len(paths) != 2 {
		return errors.New("usage: stream [WEB CODE]")
	}

	j := job{Web: paths[0], Code: paths[1]}
	whole, err := run(j, filepath.Join(temp, "whole"), 1, 0)
	if err != nil {
		return err
	}
	killed, err := run(j, filepath.Join(temp, "killed"), 2, killAt)
	if err != nil {
		return err
	}
	fmt.Printf("killed 2 ranks after %d steps\n", len(killed))
	resumed, err := run(j, filepath.Join(temp, "killed"), 3, 0)
	if err != nil {
		return err
	}
	fmt.Printf("resumed on 3 ranks after %d steps\n", steps-len(resumed))

	for _, part := range []map[int][]int64{killed, resumed} {
		for index, tokens := range part {
			if !slices.Equal(tokens, whole[index]) {
				return fmt.Errorf("the tokens at step %d do not match those of the uninterrupted run", index)
			}
		}
	}
	maps.Copy(killed, resumed)
	all := slices.Concat(slices.Collect(maps.Values(killed))...)
	fmt.Printf("%d tokens in %d steps: the same as in an uninterrupted run\n", len(all), len(killed))
	return nil
}

// run starts the ranks, and returns the tokens of each step.
func run(j job, dir string, world, killAt int) (map[int][]int64, error) {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	j.Dir, j.World, j.KillAt = dir, world, killAt
	printed := make([]bytes.Buffer, world)
	var ranks errgroup.Group
	for j.Rank = range world {
		text, _ := json.Marshal(j) // it has only text and integers
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), jobVariable+"="+string(text))
		cmd.Stdout, cmd.Stderr = &printed[j.Rank], os.Stderr
		ranks.Go(cmd.Run)
	}
	if err := ranks.Wait(); err != nil && killAt == 0 {
		return nil, fmt.Errorf("a rank failed: %w", err)
	}
	tokens := map[int][]int64{}
	for rank := range printed {
		for line := range bytes.Lines(printed[rank].Bytes()) {
			var s step
			if err := json.Unmarshal(line, &s); err != nil {
				return nil, err
			}
			tokens[s.Index] = append(tokens[s.Index], s.Tokens...)
		}
	}
	return tokens, nil
}
