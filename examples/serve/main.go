// Serve is an HTTP server that groups concurrent requests into batches, and runs a model on each batch.
//
//	go run ./examples/serve
//	curl -d 'the quick brown fox' http://127.0.0.1:8080/predict
//
// After Ctrl-C or SIGTERM, it answers the requests that it has accepted, and exits. It has no authentication, so it
// listens on loopback unless you pass -addr. It is explained in docs/guides/inference.md.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pinned"
)

const maxRequestBytes = 64 << 10

func main() {
	addr := flag.String("addr", "127.0.0.1:8080", "the address to listen on")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the program at once

	listener, err := net.Listen("tcp", *addr)
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("listening on http://%s/predict", listener.Addr())
	device := pinned.NewHost() // for a GPU, use cuda.Open(0) and a model that reads GPU memory
	if err := errors.Join(serve(ctx, listener, device, countWords), device.Close()); err != nil {
		log.Fatal(err)
	}
}

// countWords stands in for a real model. It returns the number of words in each text.
func countWords(b *batch.Batch) ([]int, error) {
	texts := b.Column("text")
	counts := make([]int, b.Rows())
	for row := range counts {
		counts[row] = len(bytes.Fields(texts.Row(row).Data))
	}
	return counts, nil
}

// serve answers requests until ctx ends or the device fails, and returns when it has answered all that it has accepted.
func serve(ctx context.Context, listener net.Listener, device pinned.Device, predict model) error {
	ctx, shutDown := context.WithCancel(ctx)
	defer shutDown()
	requests := make(chan request)
	mux := http.NewServeMux()
	mux.Handle("POST /predict", predictHandler(requests))
	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second} // so that a stalled upload cannot block Shutdown

	batcherErr, serverErr := make(chan error, 1), make(chan error, 1)
	go func() { batcherErr <- answerRequests(requests, device, predict, shutDown) }()
	go func() { serverErr <- server.Serve(listener) }()
	var err error
	select {
	case <-ctx.Done():
	case err = <-serverErr:
	}
	// Shutdown waits for the running handlers, which still need the model. So close the channel only afterwards.
	err = errors.Join(err, server.Shutdown(context.Background()))
	close(requests)
	return errors.Join(err, <-batcherErr)
}

// predictHandler returns a handler that sends the body of each HTTP request to requests, and writes the answer.
func predictHandler(requests chan<- request) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
		if _, isTooLarge := errors.AsType[*http.MaxBytesError](err); isTooLarge {
			http.Error(w, fmt.Sprintf("the text is too long; send at most %d bytes", maxRequestBytes), http.StatusRequestEntityTooLarge)
			return
		}
		if err != nil {
			http.Error(w, "failed to read the request: "+err.Error(), http.StatusBadRequest)
			return
		}
		reply := make(chan answer, 1)
		select {
		case requests <- request{string(text), reply}:
		case <-r.Context().Done(): // the client has disconnected, so don't spend the model's time on it
			http.Error(w, "the request was cancelled", http.StatusServiceUnavailable)
			return
		}
		answer := <-reply
		if answer.err != nil {
			http.Error(w, "the model failed; see the server's log", http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, answer.result)
	}
}
