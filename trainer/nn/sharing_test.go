package nn

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// blockingLayer is a layer whose Forward method blocks until its channel is closed.
type blockingLayer struct {
	identity
	open chan struct{}
}

func (l blockingLayer) Forward(_ *Pass, x Matrix) (Matrix, error) {
	<-l.open
	return x, nil
}

// readOnlyLayer is a layer that holds only constant data, so models may share it.
type readOnlyLayer struct {
	identity
	table []float32
}

// remembering simulates a stateful custom layer: it has a field for storing its output.
type remembering struct {
	identity
	Y Matrix
}

func stepOrEvaluate(ctx context.Context, c *Classifier, train bool) (err error) {
	if train {
		_, err = c.Step(ctx, newNoiseBatch(0, 2, 4), 1, func(int) {})
		return err
	}
	return c.Evaluate(ctx, newNoiseBatch(0, 2, 4), new(Score))
}

// Two goroutines use the same layer or model at the same time. Depending on whether the layer is stateful and which
// goroutine is training, the second call succeeds immediately, waits for the first, or returns an error.
func TestConcurrentUseOfSharedLayer(t *testing.T) {
	const shared = "is stateful and is already in use by another model"
	for name, c := range map[string]struct {
		layer          Layer // nil means that the whole model is shared
		trains, second bool  // whether the first and the second pass run in training mode
		waits          bool
		want           string
	}{
		"two ranks":                 {new(ReLU), true, true, false, shared},
		"a nested pool":             {visibleWrapper{&MaxPool2D{Height: 1, Width: 1, Size: 1}}, true, true, false, shared},
		"a hidden ReLU":             {hiding{new(ReLU)}, true, true, false, shared},
		"an own layer":              {new(remembering), true, true, false, "*nn.remembering " + shared},
		"a rank that evaluates":     {new(ReLU), true, false, false, shared},
		"constants":                 {&readOnlyLayer{table: []float32{1}}, true, true, false, ""},
		"two evaluations":           {new(ReLU), false, false, true, ""},
		"training after evaluation": {new(ReLU), false, true, true, ""},
		"one model, two steps":      {nil, true, true, false, "two goroutines are training"},
		"one model evaluates, too":  {nil, true, false, true, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			open := make(chan struct{})
			first := newClassifier(t, append(MLP(4, 4), blockingLayer{open: open}))
			second := first
			if c.layer != nil {
				first = newClassifier(t, append(MLP(4, 4), c.layer, blockingLayer{open: open}))
				second = newClassifier(t, append(MLP(4, 4), c.layer))
			}
			a, b := make(chan error, 1), make(chan error, 1)
			go func() { a <- stepOrEvaluate(t.Context(), first, c.trains) }()
			synctest.Wait()
			go func() { b <- stepOrEvaluate(t.Context(), second, c.second) }()
			synctest.Wait()
			if waits := len(b) == 0; waits != c.waits {
				t.Errorf("%s: the second pass waits: %v", name, waits)
			}
			close(open)
			checkError(t, name+", first", <-a, "")
			checkError(t, name+", second", <-b, c.want)
			checkError(t, name+", in turn", errors.Join(stepOrEvaluate(t.Context(), second, true), stepOrEvaluate(t.Context(), first, true)), "")
		})
	}
}

func TestWaitForBusyModelCanBeCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := make(chan struct{})
		first := newClassifier(t, append(MLP(4, 4), blockingLayer{open: open}))
		go stepOrEvaluate(t.Context(), first, false)
		synctest.Wait()
		models := []*Classifier{first, {Net: first.Net}}
		for _, c := range models {
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan error)
			go func() { result <- stepOrEvaluate(ctx, c, false) }()
			synctest.Wait()
			cancel()
			if err := <-result; !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
		}
		close(open)
		for _, c := range models {
			checkError(t, "afterwards", stepOrEvaluate(t.Context(), c, false), "")
		}
	})
}

// Concurrent calls to Logits return correct results, whether they use the same model, copies of it, or another model
// that shares its layers.
func TestConcurrentPredictions(t *testing.T) {
	c := newClassifier(t, newSmallNet())
	var want [][]float32
	for client := range 6 {
		y, err := c.Logits(t.Context(), newNoiseBatch(client, 2*client+1, 108), nil)
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, y)
	}
	one, two := *c, *c
	var clients sync.WaitGroup
	for client, c := range []*Classifier{c, c, c, &one, &two, {Net: c.Net}} {
		clients.Go(func() {
			for range 200 {
				got, err := c.Logits(t.Context(), newNoiseBatch(client, 2*client+1, 108), nil)
				if err != nil || !slices.Equal(got, want[client]) {
					t.Errorf("client %d got %v, want %v: %v", client, got, want[client], err)
					return
				}
			}
		})
	}
	clients.Wait()
}
