//go:build linux

package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
)

// A link is a TCP proxy that simulates a slow network between a file system client and its server. It delays requests
// and counts response bytes. SFTP requests are classified as reads or metadata requests, while all HTTP requests
// count as metadata.
type link struct {
	*storage
	isSFTP  bool
	clients sync.Map // set of open client connections
}

const (
	sftpServer = "/usr/lib/openssh/sftp-server"
	sftpRead   = 5 // packet type SSH_FXP_READ

	socketBuffer = 128 << 10 // the loopback default would buffer megabytes that the client never reads
)

func (l *link) listen() error {
	listener, err := net.Listen("tcp", "127.0.0.1:"+linkPort)
	if err != nil {
		return err
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go l.serve(client.(*net.TCPConn))
		}
	}()
	return nil
}

// disconnectAll closes all client connections.
func (l *link) disconnectAll() {
	for client := range l.clients.Range {
		client.(net.Conn).Close()
	}
}

// serve proxies traffic between client and the server. On any error, it closes the connection and leaves it to the
// client to report the failure.
func (l *link) serve(client *net.TCPConn) {
	defer client.Close()
	l.clients.Store(client, nil)
	defer l.clients.Delete(client)
	client.SetWriteBuffer(socketBuffer)
	responses := io.MultiWriter(l, client)
	if l.isSFTP {
		server := newCommand(sftpServer, "-R")
		server.Stdout = responses
		if requests, err := server.StdinPipe(); err == nil {
			go l.forward(requests, client)
			server.Run()
		}
	} else if server, err := net.Dial("tcp", bucketServer); err == nil {
		go l.forward(server, client)
		io.Copy(responses, server)
	}
}

// Write adds len(b) to the count of response bytes, and discards the data.
func (l *link) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.Bytes += len(b)
	return len(b), nil
}

// forward copies requests from client to server in order, delaying each by the simulated latency.
func (l *link) forward(server io.WriteCloser, client io.Reader) {
	defer server.Close()
	requests := bufio.NewScanner(client)
	requests.Split(l.split)
	lastSent := make(chan struct{})
	close(lastSent)
	for requests.Scan() {
		request, previousSent, sent := slices.Clone(requests.Bytes()), lastSent, make(chan struct{})
		lastSent = sent
		kind := &l.counts.Metadata
		if l.isSFTP && request[4] == sftpRead {
			kind = &l.counts.Reads
		}
		go func() {
			defer close(sent)
			l.delay(kind, 0)
			<-previousSent
			server.Write(request)
		}()
	}
}

// split is a bufio.SplitFunc. For SFTP, it returns the next length-prefixed packet. For HTTP, it returns all data
// received so far.
func (l *link) split(data []byte, _ bool) (int, []byte, error) {
	size := len(data)
	if l.isSFTP && size > 4 {
		size = 4 + int(binary.BigEndian.Uint32(data))
	}
	lacksType := l.isSFTP && size <= 4
	if size == 0 || size > len(data) || lacksType {
		return 0, nil, nil
	}
	return size, data[:size], nil
}
