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

// RangesAtOnce is how many requests one reader sends at once.
const RangesAtOnce = 4

// Network has the connections and the limits that all requests of the process share. Tests replace it.
var Network = NewNetwork(nil)

type connections struct {
	Client     *http.Client
	UploadPart int64 // bytes; larger objects are written in parts

	// Each request that is under way has a value in one of these.
	Requests chan struct{}                  // of the process
	reserved *inflight.Local[chan struct{}] // of its pipeline

	Cores *inflight.Local[chan struct{}] // see awaitCore in package source
}

// ReservedRequests is how many requests a pipeline can send even if the stalled requests of others
// have used up maxRequests.
const ReservedRequests = RangesAtOnce

// maxRequests returns how many requests a process sends at once. Each takes a descriptor.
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
	t.Protocols.SetHTTP1(true) // HTTP/2 would send the parallel parts through one connection
	if dial != nil {
		t.DialContext, t.Proxy = dial, nil
	}
	return connections{
		Client:     &http.Client{Transport: t, CheckRedirect: Redirect},
		UploadPart: 16 << 20,
		Requests:   make(chan struct{}, maxRequests()),
		reserved:   inflight.NewLocal(func(context.Context) chan struct{} { return make(chan struct{}, ReservedRequests) }),
		Cores:      inflight.NewLocal(func(ctx context.Context) chan struct{} { return make(chan struct{}, cores.Of(ctx)+1) }),
	}
}
