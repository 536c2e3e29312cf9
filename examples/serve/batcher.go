package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"runtime/debug"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/pinned"
)

const (
	maxBatchSize = 32
	maxWait      = 5 * time.Millisecond
)

// A model returns one result for each row of a batch in device memory.
type model func(b *batch.Batch) ([]int, error)

type request struct {
	text  string
	reply chan<- answer // buffered, so that the batcher never waits for a handler
}

type answer struct {
	result int
	err    error
}

// answerRequests sends exactly one answer to each request, until the channel is closed. If the device fails, it calls
// shutDown, and later returns the cause.
func answerRequests(requests <-chan request, device pinned.Device, predict model, shutDown func()) error {
	// Each loop over the Feeder yields only the current batch. An error then fails that batch, and not the server.
	var current []request
	oneBatch := func(context.Context, int, int, int) iter.Seq2[*batch.Batch, error] {
		return func(yield func(*batch.Batch, error) bool) { yield(collate(current)) }
	}
	feeder := pinned.NewFeeder(oneBatch, device, pinned.FeederConfig{Depth: 1})

	var deviceErr error
	batches := batch.ChunkBy(loader.Channel(requests), batch.Limits[request]{MaxItems: maxBatchSize, MaxWait: maxWait})
	for group, err := range batches(context.Background()) { // ends when the channel is closed
		if err != nil {
			return errors.Join(err, feeder.Close())
		}
		current = group
		results, err := runModel(feeder, predict)
		if err != nil {
			log.Printf("a batch of %d requests failed: %v", len(group), err)
			results = make([]int, len(group))
			if deviceErr = cmp.Or(deviceErr, checkDevice(device)); deviceErr != nil {
				shutDown()
			}
		}
		for i, r := range group {
			r.reply <- answer{results[i], err}
		}
	}
	return errors.Join(deviceErr, feeder.Close())
}

// checkDevice returns an error if the device accepts no more work. After an error such as an invalid address in a kernel,
// CUDA fails every call until the process exits.
func checkDevice(device pinned.Device) error {
	if err := device.DelayCopies(); err != nil { // a cheap call that allocates no memory
		return fmt.Errorf("the device has failed: %w", err)
	}
	return nil
}

// collate returns a batch in host memory with one row for each request.
func collate(group []request) (*batch.Batch, error) {
	rows, texts := make([]int, len(group)), make([]string, len(group))
	for i, r := range group {
		rows[i], texts[i] = i, r.text
	}
	return batch.From(batch.Step{Samples: rows}, batch.Strings("text", texts))
}

// runModel returns the results of predict for the feeder's only batch. It turns a panic into an error.
func runModel(feeder *pinned.Feeder, predict model) (results []int, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("the model panicked: %v\n%s", value, debug.Stack())
		}
	}()
	for b, err := range feeder.Epoch(context.Background(), 0, 0) {
		if err != nil {
			return nil, err
		}
		if results, err = predict(b); err != nil {
			return nil, err
		}
		if len(results) != b.Rows() {
			return nil, fmt.Errorf("the model returned %d results for %d rows", len(results), b.Rows())
		}
	}
	return results, nil
}
