package remote

import (
	"context"
	"net"
	"net/http"
	"time"

	storage "github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/platform/cores"
)

// MaxParallelRanges is the number of large range requests that one reader sends concurrently.
const MaxParallelRanges = 4

// Network holds the HTTP client and the concurrency limits shared by all requests in the process. Tests replace it.
var Network = NewNetwork(nil)

type connections struct {
	Client         *http.Client
	UploadPartSize int64 // in bytes; larger objects are uploaded in multiple parts

	// Each request in flight holds a slot in one of these two semaphores.
	Requests chan struct{}                  // shared by the whole process
	reserved *inflight.Local[chan struct{}] // reserved for each pipeline

	DecodeSlots *inflight.Local[chan struct{}] // per-pipeline semaphore that limits concurrent decoding
}

// ReservedRequests is the number of concurrent requests that a pipeline can always send, even if stalled requests
// from other pipelines have exhausted the process-wide limit.
const ReservedRequests = MaxParallelRanges

// maxRequests returns the process-wide limit on concurrent requests. It depends on the open file limit, because each
// request uses a file descriptor.
func maxRequests() int { return min(max(storage.MaxOpen()/8, 16), 1024) }

// NewNetwork returns a value for Network that connects with dial if it isn't nil.
func NewNetwork(dial func(ctx context.Context, network, address string) (net.Conn, error)) connections {
	t := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout:   10 * time.Second,
		ExpectContinueTimeout: time.Second,
		IdleConnTimeout:       90 * time.Second,
		MaxIdleConns:          100,
		MaxIdleConnsPerHost:   64,
		Protocols:             new(http.Protocols),
	}
	t.Protocols.SetHTTP1(true) // HTTP/2 would multiplex parallel requests over a single connection
	if dial != nil {
		t.DialContext, t.Proxy = dial, nil
	}
	return connections{
		Client:         &http.Client{Transport: t, CheckRedirect: CheckRedirect},
		UploadPartSize: 16 << 20,
		Requests:       make(chan struct{}, maxRequests()),
		reserved:       inflight.NewLocal(func(context.Context) chan struct{} { return make(chan struct{}, ReservedRequests) }),
		DecodeSlots:    inflight.NewLocal(func(ctx context.Context) chan struct{} { return make(chan struct{}, cores.FromContext(ctx)+1) }),
	}
}
