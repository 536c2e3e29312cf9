package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
	"github.com/shardfeed/shardfeed/pinned"
)

const modelTime = 20 * time.Millisecond

// pipeListener is a listener whose connections are in memory, so that a server can run on synctest's clock.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (l pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// testServer is a running server whose model takes modelTime.
type testServer struct {
	url       string
	transport *http.Transport
	// stop shuts the server down, and returns the size of each batch that the model has received.
	stop func() []int
}

func start(t testing.TB, listener net.Listener, transport *http.Transport, predict model) testServer {
	ctx, cancel := context.WithCancel(t.Context())
	var sizes []int
	slowModel := func(b *batch.Batch) ([]int, error) {
		sizes = append(sizes, b.Rows())
		time.Sleep(modelTime)
		return predict(b)
	}
	ended := make(chan error)
	go func() {
		device := pinned.NewHost()
		ended <- errors.Join(serve(ctx, listener, device, slowModel), device.Close())
	}()
	stop := sync.OnceValue(func() []int {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		transport.CloseIdleConnections()
		return sizes
	})
	t.Cleanup(func() { stop() })
	return testServer{"http://" + listener.Addr().String() + "/predict", transport, stop}
}

func startInMemory(t *testing.T, predict model) testServer {
	listener := pipeListener{make(chan net.Conn), make(chan struct{})}
	return start(t, listener, &http.Transport{DialContext: listener.dial}, predict)
}

// post returns the status code and body of the response to text, or the error's message.
func (s testServer) post(ctx context.Context, text string) string {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url, strings.NewReader(text))
	if err != nil {
		return err.Error()
	}
	response, err := s.transport.RoundTrip(r)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body)))
}

// expectCount sends a text with the given number of words, and checks the answer.
func (s testServer) expectCount(t testing.TB, words int) {
	if got, want := s.post(t.Context(), strings.Repeat("word ", words)), fmt.Sprint("200 ", words); got != want {
		t.Errorf("got the response %q, want %q", got, want)
	}
}

func (s testServer) expectBatchSizes(t *testing.T, want ...int) {
	t.Helper()
	if got := s.stop(); !slices.Equal(got, want) {
		t.Errorf("the model received batches of %v rows, want %v", got, want)
	}
}

func TestLoneRequestWaitsOnlyForMaxWaitAndTheModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := startInMemory(t, countWords)
		for words := range 3 {
			sent := time.Now()
			server.expectCount(t, words)
			if took := time.Since(sent); took != maxWait+modelTime {
				t.Errorf("the answer took %v, want %v", took, maxWait+modelTime)
			}
		}
	})
}

func TestShutdownAnswersABacklogInFullBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := startInMemory(t, countWords)
		var clients sync.WaitGroup
		for words := range 3*maxBatchSize + 4 {
			clients.Go(func() { server.expectCount(t, words) })
		}
		synctest.Wait() // the model has the first batch, and all other requests are waiting
		server.expectBatchSizes(t, maxBatchSize, maxBatchSize, maxBatchSize, 4)
		clients.Wait()
		if got := server.post(t.Context(), "late"); got != net.ErrClosed.Error() {
			t.Errorf("a request after the shutdown got %q, want a refused connection", got)
		}
	})
}

// TestShutdownUnderLoadOverTCP checks that every request that reached the model was answered. Clients keep sending
// until their connection fails.
func TestShutdownUnderLoadOverTCP(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	isBusy := make(chan struct{})
	markBusy := sync.OnceFunc(func() { close(isBusy) })
	server := start(t, listener, &http.Transport{DisableKeepAlives: true}, func(b *batch.Batch) ([]int, error) {
		markBusy()
		return countWords(b)
	})
	var unanswered atomic.Int64
	var clients sync.WaitGroup
	for words := range 3 * maxBatchSize {
		clients.Go(func() {
			for server.post(t.Context(), strings.Repeat("word ", words)) == fmt.Sprint("200 ", words) {
				unanswered.Add(-1)
			}
		})
	}
	<-isBusy
	for _, size := range server.stop() {
		unanswered.Add(int64(size))
	}
	clients.Wait()
	if n := unanswered.Load(); n != 0 {
		t.Errorf("%d requests reached the model, but did not get their answer", n)
	}
}

func TestModelFailureFailsOnlyItsBatch(t *testing.T) {
	for name, fail := range map[string]func() ([]int, error){
		"error":           func() ([]int, error) { return nil, errors.New("out of memory") },
		"panic":           func() ([]int, error) { panic("bug") },
		"too few results": func() ([]int, error) { return []int{1}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := startInMemory(t, func(b *batch.Batch) ([]int, error) {
					if b.Rows() == maxBatchSize {
						return fail()
					}
					return countWords(b)
				})
				var clients sync.WaitGroup
				for range maxBatchSize {
					clients.Go(func() {
						if got := server.post(t.Context(), "word"); !strings.HasPrefix(got, "500 the model failed") {
							t.Errorf("got the response %q, want the status 500", got)
						}
					})
				}
				synctest.Wait()
				server.expectCount(t, 2) // arrives while the failing batch runs
				clients.Wait()
			})
		})
	}
}

// failingDevice rejects all work once it has an error, as a GPU does after a fault in a kernel.
type failingDevice struct {
	*pinned.Host
	err error
}

func (d *failingDevice) DelayCopies() error { return cmp.Or(d.err, d.Host.DelayCopies()) }

func TestServerExitsOnceItsDeviceHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener := pipeListener{make(chan net.Conn), make(chan struct{})}
		server := testServer{url: "http://127.0.0.1/predict", transport: &http.Transport{DialContext: listener.dial}}
		defer server.transport.CloseIdleConnections()
		device, cause := &failingDevice{Host: pinned.NewHost()}, errors.New("illegal address")
		defer device.Close()
		answer := make(chan string)
		go func() { answer <- server.post(t.Context(), "word") }()
		err := serve(t.Context(), listener, device, func(*batch.Batch) ([]int, error) {
			device.err = cause
			return nil, errors.New("the kernel has failed")
		})
		if got := <-answer; !errors.Is(err, cause) || !strings.HasPrefix(got, "500") {
			t.Errorf("serve returned %v after the response %q; want the device's error after the status 500", err, got)
		}
	})
}

func TestDisconnectedClientsDoNotAffectOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := startInMemory(t, countWords)
		impatient, cancel := context.WithTimeout(t.Context(), modelTime/2)
		defer cancel()
		var clients sync.WaitGroup
		for range 2 * maxBatchSize {
			clients.Go(func() { server.post(impatient, "word") })
		}
		clients.Wait()
		server.expectCount(t, 7)
		// Of the second batch's clients, only the one that ChunkBy had read ahead reaches the model.
		server.expectBatchSizes(t, maxBatchSize, 2)
	})
}

func TestRequestSizeIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := startInMemory(t, countWords)
		for size, want := range map[int]string{
			maxRequestBytes:     "200 1",
			maxRequestBytes + 1: "413 the text is too long; send at most 65536 bytes",
		} {
			if got := server.post(t.Context(), strings.Repeat("x", size)); got != want {
				t.Errorf("%d bytes got the response %q, want %q", size, got, want)
			}
		}
		server.expectBatchSizes(t, 1)
	})
}

// BenchmarkServe measures the latency and batch size over TCP. Each client sends one request after another.
func BenchmarkServe(b *testing.B) {
	for _, clients := range []int{1, 4 * maxBatchSize} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				b.Fatal(err)
			}
			server := start(b, listener, &http.Transport{MaxIdleConnsPerHost: clients}, countWords)
			latencies := make([]time.Duration, clients*b.N)
			var running sync.WaitGroup
			for client := range clients {
				running.Go(func() {
					for i := range b.N {
						sent := time.Now()
						server.expectCount(b, client)
						latencies[client*b.N+i] = time.Since(sent)
					}
				})
			}
			running.Wait()
			b.StopTimer()
			slices.Sort(latencies)
			b.ReportMetric(latencies[len(latencies)/2].Seconds()*1000, "median-ms")
			b.ReportMetric(latencies[len(latencies)*99/100].Seconds()*1000, "p99-ms")
			sizes := slices.Sorted(slices.Values(server.stop()))
			b.ReportMetric(float64(len(latencies))/float64(len(sizes)), "mean-rows")
			b.ReportMetric(float64(sizes[len(sizes)/2]), "median-rows")
		})
	}
}
