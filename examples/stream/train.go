package main

import (
	"context"
	"encoding/json"
	"os"

	"github.com/tiktoken-go/tokenizer/codec"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

const (
	length      = 256 // tokens in a row
	globalBatch = 12
	steps       = 40
	saveEvery   = 10
	endOfText   = 50256
)

var gpt2 = codec.NewR50kBase()

// tokenize turns documents into tokens, and drops the short ones.
func tokenize(_ context.Context, rows pipeline.Rows) ([]batch.Column, error) {
	var documents [][]int32
	for i := range rows.Len() {
		text := rows.Text("text", i)
		if len(text) < 100 {
			continue
		}
		ids, _, err := gpt2.Encode(text)
		if err != nil {
			return nil, err
		}
		var tokens []int32
		for _, id := range ids {
			tokens = append(tokens, int32(id))
		}
		documents = append(documents, append(tokens, endOfText))
	}
	return []batch.Column{batch.Ragged("input_ids", documents)}, nil
}

// job tells a rank what to do.
type job struct {
	Web, Code   string // the data
	Dir         string // for checkpoints
	Rank, World int
	KillAt      int // the step before which the rank kills itself; 0 for none
}

// step is what a rank has read in a step.
type step struct {
	Index  int
	Tokens []int64
}

// train is the loop of one rank. It prints its steps, and resumes if there is a checkpoint.
func train(ctx context.Context, j job) error {
	packed := func(path string) pipeline.Dataset {
		text := shards.Options{Columns: []string{"text"}}
		return pipeline.Stream(path, pipeline.Streaming{Options: text, Transform: tokenize}).Pack(pipeline.Packing{Length: length})
	}
	mixed := pipeline.MixNamed([]pipeline.Source{
		{Name: "web", Data: packed(j.Web), Weight: 0.7},
		{Name: "code", Data: packed(j.Code), Weight: 0.3},
	}, 0)
	data, err := mixed.Open(ctx, pipeline.Config{GlobalBatch: globalBatch, Rank: j.Rank, World: j.World})
	if err != nil {
		return err
	}
	defer data.Close()
	cursor, err := load(j.Dir) // joins the cursors of all ranks
	if err != nil {
		return err
	}
	epoch, skip, err := data.Resume(cursor)
	if err != nil {
		return err
	}
	for b, err := range data.Epoch(ctx, epoch, skip) { // it never ends by itself
		if err != nil {
			return err
		}
		if b.Index == steps {
			break
		}
		if j.KillAt > 0 && b.Index == j.KillAt {
			return killSelf()
		}
		tokens := batch.View[int64](b.Column("input_ids"))
		if err := json.NewEncoder(os.Stdout).Encode(step{b.Index, tokens}); err != nil { // your training step
			return err
		}
		if (b.Index+1)%saveEvery == 0 {
			if err := save(j, data.Cursor(b.Step)); err != nil {
				return err
			}
		}
	}
	return nil
}

// killSelf sends this process SIGKILL.
func killSelf() error {
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return err
	}
	return self.Kill()
}
