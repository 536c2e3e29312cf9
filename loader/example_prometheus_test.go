package loader_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/loader"
	"github.com/shardfeed/shardfeed/sampler"
)

// This example exports a Loader's statistics at /metrics, in the Prometheus text format.
func ExampleLoader_prometheus() {
	rows := make([]int, 32)
	share := sampler.Distributed{Order: sampler.Shuffled(len(rows)), World: 1, Global: 8}
	batches := loader.New(share.Batches(), batch.Slice(rows), loader.Config{})
	mux := http.NewServeMux()
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) {
		stats := batches.Stats()
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprintln(w, "loader_steps_total", stats.Steps)
		fmt.Fprintln(w, "loader_wait_seconds_total", stats.Wait.Seconds())
		fmt.Fprintln(w, "loader_work_seconds_total", stats.Work.Seconds())
	})

	for _, err := range batches.Epoch(context.Background(), 0, 0) {
		if err != nil {
			log.Fatal(err)
		}
	}

	// Request the metrics, and print only the first line, because the times vary.
	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	firstLine, _, _ := strings.Cut(response.Body.String(), "\n")
	fmt.Println(firstLine)
	// Output:
	// loader_steps_total 4
}
