//go:build linux

package main

import (
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// storage wraps a FUSE file system. It delays and counts the requests that a network file system would send to its
// server.
type storage struct {
	fuse.RawFileSystem
	folder   string
	latency  time.Duration
	slots    chan struct{} // semaphore that limits concurrent requests; capacity 0 means no limit
	failures sync.Map      // injected failures, keyed by file path

	mu     sync.Mutex
	counts counts
}

// counts holds request statistics. Reads are counted separately from metadata requests (stat, open and directory
// listings), because the kernel issues additional reads for read-ahead.
type counts struct {
	Reads, Metadata requests
	Bytes           int
	FailedLookups   int // lookups of names that do not exist
}

// requests holds the counters for one kind of request. Requests that are blocked by the concurrency limit also count
// as in flight.
type requests struct {
	Total, MostInFlight int
	inFlight            int
}

// takeCounts returns the request statistics collected since the previous call, and resets them.
func (s *storage) takeCounts() counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.counts
	s.counts = counts{}
	s.counts.Reads.inFlight = taken.Reads.inFlight
	s.counts.Metadata.inFlight = taken.Metadata.inFlight
	return taken
}

// delay blocks for the simulated latency of one request. It records the request in counter, and adds size to the
// number of bytes transferred.
func (s *storage) delay(counter *requests, size int) {
	s.mu.Lock()
	counter.Total++
	counter.inFlight++
	counter.MostInFlight = max(counter.MostInFlight, counter.inFlight)
	s.mu.Unlock()

	if cap(s.slots) > 0 {
		s.slots <- struct{}{}
		defer func() { <-s.slots }()
	}
	time.Sleep(s.latency)

	s.mu.Lock()
	counter.inFlight--
	s.counts.Bytes += size
	s.mu.Unlock()
}

func (s *storage) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	s.delay(&s.counts.Metadata, 0)
	status := s.RawFileSystem.Lookup(cancel, in, name, out)
	if status == fuse.ENOENT {
		s.mu.Lock()
		s.counts.FailedLookups++
		s.mu.Unlock()
	}
	return status
}

func (s *storage) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	s.delay(&s.counts.Metadata, 0)
	return s.RawFileSystem.GetAttr(cancel, in, out)
}

func (s *storage) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	s.delay(&s.counts.Metadata, 0)
	out.OpenFlags = fuse.FOPEN_KEEP_CACHE | fuse.FOPEN_NOFLUSH // node.Read needs no file handle
	return fuse.OK
}

func (s *storage) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	s.delay(&s.counts.Metadata, 0)
	return s.RawFileSystem.OpenDir(cancel, in, out)
}

func (s *storage) ReadDir(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	s.delay(&s.counts.Metadata, 0)
	return s.RawFileSystem.ReadDir(cancel, in, out)
}

func (s *storage) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	s.delay(&s.counts.Reads, int(in.Size))
	return s.RawFileSystem.Read(cancel, in, buf)
}
